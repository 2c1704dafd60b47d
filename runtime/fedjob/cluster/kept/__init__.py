"""The results that the hub keeps of deleted jobs."""
