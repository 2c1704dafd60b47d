"""The results of a run: its directory, reports, comparisons, exports and experiment trackers."""
