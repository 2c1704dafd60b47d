"""`fedjob audit`: showing and verifying the audit logs of a site."""
