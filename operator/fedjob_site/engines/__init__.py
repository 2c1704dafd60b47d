"""Container engines: Podman, Docker and Apptainer."""
