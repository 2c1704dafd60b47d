"""A script's output on its way to the job's server, at a site whose policy has `limits.exchange.scriptLog: Send`."""
