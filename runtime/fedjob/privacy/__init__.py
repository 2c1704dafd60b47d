"""`spec.privacy` as a whole: what it means at a site, and under which settings a job's rounds have run."""
