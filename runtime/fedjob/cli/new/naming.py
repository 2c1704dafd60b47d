"""The name of a new job, and its place in the text of a job file."""

from __future__ import annotations

import contextlib
import re
import unicodedata
from itertools import islice

from ...api import can_be_job
from ...jobfile import JobFileError, Problem, loads

_NOT_TEXT = frozenset({"y", "n", "yes", "no", "on", "off", "true", "false", "null"})  # in YAML 1.1, as kubectl reads it
_WORD = re.compile(r"""(["']?)([\w-]++)\1""")
_TRIES = 100


def job_name(folder_name: str) -> str:
    """Return the job name that is closest to a folder's name; "" if that has no Latin letter or digit."""
    letters = unicodedata.normalize("NFKD", folder_name.casefold())
    name = re.sub("[^-a-z0-9]+", "-", "".join(c for c in letters if not unicodedata.combining(c))).strip("-")
    name = f"job-{name}" if name[:1].isdigit() else name
    while name and not can_be_job(name):  # too long
        name = name[:-1]
    return name


def renamed(text: str, source: str, name: str) -> str:
    """Return a job file with another `metadata.name`, and all else as it is. Raises JobFileError.

    source: the file's name, whose suffix sets the format.
    """
    old = name_in(text, source)
    if old == name:
        return text
    # Of all places with this word, the field is the one whose change renames the job.
    start = max(0, text.find("metadata"))
    for found in islice((word for word in _WORD.finditer(text, start) if word[2] == old), _TRIES):
        quote = found[1] or ('"' if name in _NOT_TEXT else "")
        changed = f"{text[: found.start()]}{quote}{name}{quote}{text[found.end() :]}"
        with contextlib.suppress(JobFileError):
            if name_in(changed, source) == name:
                return changed
    raise JobFileError(source, [Problem(f"cannot change the job's name; write it as `name: {old}` in metadata")])


def name_in(text: str, source: str) -> str:
    """Return the name of the job in a file's text. Raises JobFileError."""
    return loads(text.removeprefix("\ufeff"), source).metadata.name
