"""Observers of a script: most warn of a mistake that would otherwise go unnoticed, and some keep records."""
