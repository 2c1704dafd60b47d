"""Module paths that operators and commands of other releases start in this release's images.

This directory is on `fedjob.__path__`, so `compat/reader.py` is imported as `fedjob.reader`. Use absolute imports here.
Callers keep these names too, because they may start an earlier image.
"""
