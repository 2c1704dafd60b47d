"""The command `fedjob-site`."""
