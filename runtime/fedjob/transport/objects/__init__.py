"""Objects: content-addressed tensor files, transferred in chunks."""
