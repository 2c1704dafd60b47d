"""A site's part in differential privacy: it noises each update once, and trains only within the job's ε."""
