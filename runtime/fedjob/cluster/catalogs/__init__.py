"""What sites have published for a namespace, and the check of a job against it."""
