"""A site's part in a regression."""
