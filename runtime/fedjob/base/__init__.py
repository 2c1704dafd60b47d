"""Helpers that every other package may use: text, terminal output, atomic files and process settings."""
