"""What leaves a site, and the state that a site keeps with it."""
