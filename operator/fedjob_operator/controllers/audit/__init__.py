"""The audit log that the operator keeps for each site, in its namespace."""
