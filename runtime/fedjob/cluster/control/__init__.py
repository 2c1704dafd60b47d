"""Submitting, suspending, resuming and deleting jobs."""
