"""`fedjob bridge`: a client that passes its tasks to a trainer in any language, through a folder."""

LATENCY_SECONDS = 5  # default of --latency-wait
