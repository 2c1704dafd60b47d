"""The processes of a site, of which rank 0 receives the tasks."""
