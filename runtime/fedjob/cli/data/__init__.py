"""`fedjob data`: check a site's tables against a schema, or draft one."""
