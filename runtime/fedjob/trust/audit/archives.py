"""Archives: files with old entries of an operator's log, and the entries by which the log names them.  PURE

An archive has the lines of some segments, unchanged. Its entry is stored before these segments are deleted, and names the
hash of each chain's last entry in the file. So the live log shows whether its archives are complete.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from typing import Any, Final

from pydantic import TypeAdapter, ValidationError

from .chain import Entry

EVENT: Final = "archive"
FOLDER: Final = "_operator"  # below the folder of the audit logs on a claim; no SiteJob can have this name
SUFFIX: Final = ".jsonl.gz"


@dataclass(frozen=True)
class Span:
    """The entries of one chain in an archive. first, last: their sequence numbers. hash: of the last one."""

    chain: str
    first: int
    last: int
    hash: str


@dataclass(frozen=True)
class Archive:
    """An archive. digest: SHA-256 of the uncompressed file. damaged: segments that did not verify before the copy."""

    claim: str
    file: str
    digest: str
    spans: tuple[Span, ...]
    damaged: tuple[str, ...] = ()

    @property
    def place(self) -> str:
        """The claim and the file, for people."""
        return f"{self.file} on the claim {self.claim}"

    @property
    def facts(self) -> dict[str, Any]:
        """The fields of its entry."""
        return {**asdict(self), "damaged": self.damaged or None}


def content_of(segments: Iterable[bytes]) -> bytes:
    """Return the uncompressed archive of some segments. A damaged one may lack its last line end."""
    return b"".join(text.removesuffix(b"\n") + b"\n" for text in segments if text)


def named_in(entries: Iterable[Entry]) -> Iterator[Archive]:
    """Yield the archives that entries of an operator name."""
    reader = TypeAdapter(Archive)
    for entry in entries:
        if (entry.writer, entry.event) != ("operator", EVENT):
            continue
        try:
            yield reader.validate_python(entry.facts)
        except ValidationError:  # the entries of such an archive count as missing
            continue
