"""A site as its administrator sees it: assignments, decisions, audit logs and outputs."""
