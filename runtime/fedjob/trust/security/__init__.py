"""Identity and transport security: certificates, SPIFFE identities, TLS diagnosis and renewal."""
