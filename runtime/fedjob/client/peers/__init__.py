"""A site's exchange with the other sites of its job."""
