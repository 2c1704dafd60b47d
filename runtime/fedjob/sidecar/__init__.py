"""The sidecar of a server on a cluster, which sends the run to the trackers of `spec.tracking`."""
