"""The name of a new job, and its place in the text of a job file."""

from __future__ import annotations

import contextlib
import re
import unicodedata
from itertools import islice

from ...api import can_be_job
from ...jobfile import JobFileError, Problem, loads
from ...jobfile.steps import split_jobs

_NOT_TEXT = frozenset({"y", "n", "yes", "no", "on", "off", "true", "false", "null"})  # in YAML 1.1, as kubectl reads it
_WORD = re.compile(r"""(["']?)([\w-]++)\1""")
_NAMES_A_JOB = re.compile(
    r"""\bmetadata:\s*\{?\s*name: *["']?[\w-]+["']?|\bfromJob: *["']?[\w-]+["']?|\bsteps: *\[.*?]"""
)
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

    In a study, that is the name of the last job. Jobs such as NAME-plan, and references to them, follow it.
    source: the file's name, whose suffix sets the format.
    """
    old = name_in(text, source)
    if old == name:
        return text
    if len(texts := split_jobs(text.removeprefix("\ufeff"), source)) > 1:
        return _rename_steps(text, [loads(each, source).metadata.name for each in texts], name)
    # Of all places with this word, the field is the one whose change renames the job.
    start = max(0, text.find("metadata"))
    for found in islice((word for word in _WORD.finditer(text, start) if word[2] == old), _TRIES):
        quote = found[1] or ('"' if name in _NOT_TEXT else "")
        changed = f"{text[: found.start()]}{quote}{name}{quote}{text[found.end() :]}"
        with contextlib.suppress(JobFileError):
            if name_in(changed, source) == name:
                return changed
    raise JobFileError(source, [Problem(f"cannot change the job's name; write it as `name: {old}` in metadata")])


def _rename_steps(text: str, steps: list[str], name: str) -> str:
    old = steps[-1]
    suffixes = [step.removeprefix(old) for step in steps if step == old or step.startswith(f"{old}-")]
    stem = name
    while not all(can_be_job(stem + suffix) for suffix in suffixes):  # too long
        stem = stem[:-1].rstrip("-")
    names = {old + suffix: stem + suffix for suffix in suffixes}
    names[old] = f'"{name}"' if name in _NOT_TEXT else name

    def rename_words(field: re.Match[str]) -> str:
        return _WORD.sub(lambda word: names.get(word[2], word[0]), field[0])

    return _NAMES_A_JOB.sub(rename_words, text)


def name_in(text: str, source: str) -> str:
    """Return the name of the last job in a file's text. Raises JobFileError."""
    return loads(split_jobs(text.removeprefix("\ufeff"), source)[-1], source).metadata.name
