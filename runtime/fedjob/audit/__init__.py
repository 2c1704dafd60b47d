"""Audit logs of a site: hash-chained entries of its operator and its clients."""

AUDIT_FOLDER = "audit"  # in a run folder, and in a site's claim
