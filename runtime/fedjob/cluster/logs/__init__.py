"""The logs of a job's pods, merged by time."""
