"""How a site controls its participation: identities, policies, approvals and audit logs."""
