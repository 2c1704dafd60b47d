"""A site on one Linux machine: the site controller of `fedjob_operator`, over SQLite and a container engine."""
