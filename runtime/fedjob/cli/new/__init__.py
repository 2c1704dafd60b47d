"""`fedjob new`: a project from a template."""
