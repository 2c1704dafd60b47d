"""Module paths that operators and commands of other releases start in this release's images.

This directory is on `fedjob.__path__`, so `compat/per_task.py` is imported as `fedjob.per_task`. Use absolute imports here.
Callers keep these names too, because they may start an earlier image.
"""
