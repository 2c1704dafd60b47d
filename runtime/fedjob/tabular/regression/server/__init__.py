"""The server's part in a regression."""
