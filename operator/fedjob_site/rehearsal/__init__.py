"""Rehearsals: local runs whose code runs in the containers that a site would start."""
