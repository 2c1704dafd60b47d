"""Slurm as an engine: a resident client on this machine, and a batch job for each task."""
