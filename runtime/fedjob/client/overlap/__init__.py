"""`workflow.options.overlap`: a site trains its next round while its last update travels."""
