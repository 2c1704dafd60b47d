"""A site's part in secure aggregation: it keeps each update on disk, and releases it only masked."""
