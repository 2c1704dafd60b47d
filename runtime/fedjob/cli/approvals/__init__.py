"""The commands `fedjob approvals`, `fedjob approve` and `fedjob deny`."""
