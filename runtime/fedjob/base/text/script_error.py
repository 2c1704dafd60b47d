"""The exception that ended a script, in parts, so that a site can release some of them.  PURE

The client writes it to the container's termination message. Without that record, as before `import fedjob`, the message
is the end of the log. Anything can be there, so a traceback yields only names that are known in advance.
"""

from __future__ import annotations

import builtins
import json
import re
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass
from typing import Final

from .last_error import TRACEBACK, is_secondary, script_lines, shorten

UNNAMED: Final = "an exception"
_RECORD: Final = re.compile(r'\{"scriptError": (\{.*\})\}$', re.MULTILINE)
_FIELDS: Final = {
    "kind": re.compile(r"\w{1,64}"),
    "place": re.compile(r"[\w./ +-]{1,200}:\d{1,6}"),
    "rank": re.compile(r"\d{1,5}"),
}
_FRAME: Final = re.compile(r'  File "(.*)", line (\d{1,6})(, in .*)?')
_RAISED: Final = re.compile(r"(?:[\w<>]+\.)*(\w+)(?:: (.*))?")
_BUILT_IN: Final = frozenset(
    name for name, value in vars(builtins).items() if isinstance(value, type) and issubclass(value, BaseException)
)


@dataclass(frozen=True)
class ScriptError:
    """kind: the name of its class. place: FILE:LINE in the approved code. text: its message, which can quote data."""

    kind: str
    text: str = ""
    place: str = ""
    rank: str = ""

    def encode(self) -> str:
        """Return the line that `read_record` finds."""
        return json.dumps({"scriptError": asdict(self)}, ensure_ascii=False) + "\n"

    def __str__(self) -> str:
        rank = f"rank {self.rank}: " if self.rank else ""
        text = f": {self.text}" if self.text else ""
        place = f", at {self.place}" if self.place else ""
        return f"{rank}{self.kind}{text}{place}"


def read_record(message: str) -> ScriptError | None:
    """Return the last error that a client has recorded, without its invalid fields."""
    records = _RECORD.findall(message)
    try:
        given = {name: str(value) for name, value in json.loads(records[-1]).items()}
    except IndexError, ValueError, RecursionError:
        return None
    valid = {name: given[name] for name in _FIELDS.keys() & given if _FIELDS[name].fullmatch(given[name])}
    return ScriptError(**{"kind": UNNAMED, "text": shorten(given.get("text", "")), **valid})


def read_traceback(log: str, files: Mapping[str, str], kinds: Collection[str]) -> ScriptError | None:
    """Return the exception of the last traceback in the end of a log.

    files: the names of the approved files, by their paths. kinds: the classes to name beside Python's own.
    """
    lines = [line for line in script_lines(log) if line.strip()]
    found, place, is_in_traceback = None, "", False
    for number, line in enumerate(lines, 1):
        if line.endswith(TRACEBACK):
            place, is_in_traceback = "", False
        elif frame := _FRAME.fullmatch(line):
            is_in_traceback = True
            place = f"{files[frame[1]]}:{frame[2]}" if frame[1] in files else place
        elif is_in_traceback and not line.startswith(" "):
            raised = _RAISED.fullmatch(line)
            if raised and not is_secondary(line):
                kind = raised[1] if raised[1] in _BUILT_IN or raised[1] in kinds else UNNAMED
                # If output follows, the script may have printed this traceback and gone on.
                text = raised[2] if number == len(lines) else None
                found = ScriptError(kind, shorten(text or ""), place)
            is_in_traceback = False  # unless this was a line of stdout between two frames, so the place stays
    return found
