"""File transfers to and from the volume of a job's server."""
