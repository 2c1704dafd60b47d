"""A job's progress and problems, as data and as text."""
