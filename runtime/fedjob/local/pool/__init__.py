"""Many sites on one machine, for `fedjob run --sites`: they share their libraries' memory and take turns on the cores."""
