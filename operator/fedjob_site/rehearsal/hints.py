"""Hints for the errors that a script has only at a site. They are for people, and decide nothing.  PURE"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection

from fedjob.base.environment import CODE_COPY, CODE_FOLDER
from fedjob_operator import names

_MODULE = re.compile(r"No module named '?([\w.]+)")
_NETWORK = re.compile(
    "URLError|ConnectionError|ConnectError|gaierror|Connection refused|Network is unreachable|name resolution"
    "|couldn't connect|Error downloading"
)
_FILE = re.compile("FileNotFoundError|No such file or directory")
_COLUMN = re.compile("KeyError|'DataFrame' object has no attribute|Usecols do not match")


def explain(error: str, image: str, unsent: Collection[str], *, has_data: bool) -> str:
    """Return a hint for the last line of a traceback, or "". unsent: the other files of the job's folder."""
    if found := _MODULE.search(error):
        return _explain_module(found[1], image, unsent)
    if _NETWORK.search(error):
        return "a site has no network; put what the script downloads into an image, with `fedjob image build`"
    if "Read-only file system" in error:
        return "at a site, a script can write only to its working directory, /tmp and FEDJOB_OUTPUT"
    if _FILE.search(error):
        return _explain_file(error, unsent)
    if has_data and _COLUMN.search(error):
        return "if this is a column, the data has none of that name; compare it with the data's header or schema"
    return ""


def _explain_module(module: str, image: str, unsent: Collection[str]) -> str:
    path = module.replace(".", "/")
    for name in (f"{path}.py", f"{path}/__init__.py"):
        if name in unsent:
            return _describe_unsent(name)
    return f"the image {image} lacks {module}; list its package in requirements.txt, and run `fedjob image build`"


def _explain_file(error: str, unsent: Collection[str]) -> str:
    relative = error.replace(f"{CODE_COPY}{CODE_FOLDER}/", "").replace("'./", "'")
    for name in unsent:
        if f"'{name}'" in relative or f": {name} " in f"{relative} ":
            return _describe_unsent(name)
    if f"'{names.DATA_FOLDER}/" in error:
        return "the data's folder has no such file, or only a link that leaves the folder"
    return "a site has only the image, the files that are sent, and its data in FEDJOB_DATA"


def _describe_unsent(name: str) -> str:
    return f"{name} is not sent to sites; unless it is data, add --include {shlex.quote(name)}"
