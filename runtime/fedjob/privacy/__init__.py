"""`spec.privacy`: differential privacy, secure aggregation, and the settings that they share."""
