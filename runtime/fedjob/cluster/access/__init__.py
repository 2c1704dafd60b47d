"""Who the user is, and which permissions an operation needs."""
