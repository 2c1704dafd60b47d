"""The server's part in differential privacy: an upper bound on the ε that each site has spent."""
