"""Audit logs in files and folders, also as archivers, editors and Windows have saved them."""

from __future__ import annotations

import codecs
import contextlib
import gzip
import io
import sys
import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, Any

from ...api.limits import AUDIT_ENTRY, AUDIT_FILE
from ...base.files import is_file
from ...errors import ConfigError
from ...telemetry.records import STATUS_FILE, read_status
from ...trust.audit import AUDIT_FOLDER, ENTRIES_KEY, archives
from ...trust.audit.logs import Finding, Logs

FILES_ON_CLAIM = {"client": "*/*/client.jsonl", "operator": f"{archives.FOLDER}/*{archives.SUFFIX}"}
"""Patterns of the logs in the audit folder of a site's claim, by their writer."""
_SUFFIXES = (".jsonl", ".jsonl.gz")
_GZIP = b"\x1f\x8b"
_LINE = 2 * AUDIT_ENTRY.value + 1  # what is longer is no entry


def read_path(logs: Logs, path: Path) -> None:
    """Add a file, the logs below a folder, or for "-" the standard input. Raises ConfigError."""
    try:
        if str(path) == "-":
            read_stream(logs, "stdin", sys.stdin.buffer, stored=False)
            return
        in_folder = path.is_dir()
        logs.notes.extend(_missing(path) if in_folder and _is_run(path) else ())
        for file in _below(path) if in_folder else [path]:
            with file.open("rb") as stream:
                read_stream(logs, str(file), stream, stored=in_folder)
    except OSError as e:
        raise ConfigError(f"{e.filename or path}: {e.strerror or e}") from e


def _is_run(folder: Path) -> bool:
    from ...results.run_folder import is_run  # needs packages that the image of the web console lacks

    return is_run(folder)


def _missing(run: Path) -> Iterator[Finding]:
    """Yield the sites of a run folder that have no entries."""
    with contextlib.suppress(OSError, ValueError):
        for site in status.sites if (status := read_status(run / STATUS_FILE)) else ():
            if not (path := run / AUDIT_FOLDER / f"{site.name}.jsonl").exists() or not path.stat().st_size:
                yield Finding(f"site {site.name}", "has no log: it has not joined, or its log was deleted")


def _raise_if_failing(error: OSError) -> None:
    """Raise the error of a folder, unless the folder is gone or closed to this account."""
    if not isinstance(error, FileNotFoundError | PermissionError):
        raise error


def _below(folder: Path) -> list[Path]:
    """Return the logs of a folder: those in folders named audit, if it has any. Scripts can make links and pipes."""
    paths = (parent / name for parent, _, names in folder.walk(on_error=_raise_if_failing) for name in names)
    found = sorted(p for p in paths if p.name.endswith(_SUFFIXES) and is_file(p) and not p.is_symlink())
    own = [p for p in found if AUDIT_FOLDER in p.relative_to(folder).parts]
    if not own and _is_run(folder):
        raise ConfigError(
            f"{folder}: this run has no folder {AUDIT_FOLDER}; no site has joined, or it is of fedjob 0.2.0"
        )
    return own or found


def read_segment(logs: Logs, source: str, config_map: Mapping[str, Any]) -> None:
    """Add a segment of the operator's log."""
    text = (config_map.get("data") or {}).get(ENTRIES_KEY, "").removesuffix("\n")
    logs.read(source, (f"{line}\n" for line in text.split("\n")), stored=True)


def read_stream(logs: Logs, source: str, stream: IO[bytes], *, stored: bool, writer: str = "") -> None:
    """Add the content of a file. See `Logs.read`."""
    buffered: io.BufferedReader[Any] = io.BufferedReader(stream)
    try:
        if buffered.peek(2).startswith(_GZIP):
            buffered = io.BufferedReader(gzip.GzipFile(fileobj=buffered))
        wide = buffered.peek(2).startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        text = io.TextIOWrapper(buffered, "utf-16" if wide else "utf-8-sig", errors="replace")
        logs.read(source, _lines(logs, source, text), stored=stored, writer=writer)
    except (gzip.BadGzipFile, EOFError, zlib.error) as e:
        logs.problems.append(Finding(source, f"cannot decompress the file: {e}"))


def _lines(logs: Logs, source: str, text: IO[str]) -> Iterator[str]:
    """Yield lines, each cut to the longest that can be an entry."""
    size, within = 0, False
    while part := text.readline(_LINE):
        size += len(part)
        if size > AUDIT_FILE.value:
            logs.problems.append(Finding(source, f"not read beyond {AUDIT_FILE.value >> 20} MiB; split the file"))
            return
        cut = len(part) == _LINE and not part.endswith("\n")
        if not within:
            yield part + "\n" if cut else part
        within = cut
