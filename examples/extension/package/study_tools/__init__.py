"""An aggregation rule and a tracker for fedjob."""
