"""Workflows whose models stay at the sites."""
