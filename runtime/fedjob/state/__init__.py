"""The archiver of audit logs. Operators of other releases start it by this path, so the path must stay."""
