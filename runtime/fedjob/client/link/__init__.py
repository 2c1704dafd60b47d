"""The parts of a site's connection to its server: inbox, uploads, downloads and lossless deltas."""
