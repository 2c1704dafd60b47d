"""A job's models and records, copied to this machine."""
