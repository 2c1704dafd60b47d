"""The records of a run as the bounded text of a JobReport: packing at the server, and unpacking for a report."""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from ..api.limits import STORED_REPORT, STORED_REPORT_TEXT
from ..api.v1alpha1.job_report import Extent, JobReportSpec
from .records import HISTORY_FILE, METRICS_FILE, STATUS_FILE, Status, to_json

_FILES: Final = (STATUS_FILE, HISTORY_FILE, METRICS_FILE)
_MOST_ROUNDS: Final = 1024  # of the extent GlobalMetrics


def pack(run_folder: Path, status: Status) -> JobReportSpec | None:
    """Return as much of a run's records as fits; None if not even its status does. Raises OSError and ValueError."""
    status_text = json.dumps(to_json(status))
    for extent, files in _list_choices(run_folder, status):
        text = json.dumps({STATUS_FILE: status_text, **files}).encode()
        if len(text) > STORED_REPORT_TEXT.value:
            continue
        records = base64.b64encode(zlib.compress(text)).decode()
        if len(records) <= STORED_REPORT.value:
            return JobReportSpec(attempt=status.job.attempt, extent=extent, records=records)
    return None


def _list_choices(run_folder: Path, status: Status) -> Iterator[tuple[Extent, Mapping[str, str]]]:
    """Yield the files to try, the most complete first."""
    history = _read_lines(run_folder / HISTORY_FILE)
    if history is not None:
        history = "\n".join(map(_drop_covariance, history.split("\n")))
        logged = _read_lines(run_folder / METRICS_FILE)
        if logged is not None:
            yield "Complete", {HISTORY_FILE: history, METRICS_FILE: logged}
        yield "WithoutLoggedValues", {HISTORY_FILE: history}

    names = set(status.metrics) or {name for site in status.sites for name in site.metrics}  # without a final score
    rounds = _select_global_metrics(run_folder / HISTORY_FILE, names)
    while rounds:
        yield "GlobalMetrics", {HISTORY_FILE: "".join(f"{json.dumps(each)}\n" for each in rounds)}
        rounds = _halve(rounds) if len(rounds) > 1 else []


def _read_lines(path: Path) -> str | None:
    """Return the complete lines of a file that may be growing; None if it is too large."""
    try:
        with path.open("rb") as file:
            content = file.read(STORED_REPORT_TEXT.value + 1)
    except FileNotFoundError:
        return ""
    if len(content) > STORED_REPORT_TEXT.value:
        return None
    return content[: content.rfind(b"\n") + 1].decode()


def _drop_covariance(line: str) -> str:
    """Return a round without its covariance matrix, which no report shows and which could fill a JobReport."""
    if '"covariance":[[' not in line:
        return line
    record = json.loads(line)
    if estimates := record.get("details", {}).get("estimates"):
        estimates["covariance"] = []
    return json.dumps(record)


def _select_global_metrics(history: Path, names: set[str]) -> list[dict[str, Any]]:
    """Return the metrics with these names, of rounds from the whole run."""
    rounds = []
    with history.open("rb") as file:
        count = sum(line.endswith(b"\n") for line in file)
        stride = count // _MOST_ROUNDS + 1
        file.seek(0)
        for lines_left, line in zip(reversed(range(count)), file, strict=False):
            if line.strip() and (lines_left % stride == 0 or lines_left == 1):  # the last may be the evaluation
                record = json.loads(line)
                metrics = {name: value for name, value in record.get("metrics", {}).items() if name in names}
                rounds.append({"round": record["round"], "kind": record.get("kind", "Train"), "metrics": metrics})
    return rounds


def _halve(rounds: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return every other round, with the newest."""
    return rounds[(len(rounds) - 1) % 2 :: 2]


def unpack(report: JobReportSpec, folder: Path) -> None:
    """Write the records to a folder, as a run has them. Raises ValueError if they are damaged, and OSError."""
    try:
        text = zlib.decompressobj().decompress(base64.b64decode(report.records), STORED_REPORT_TEXT.value)
        files = json.loads(text)
    except ValueError, zlib.error, RecursionError:
        raise ValueError("the stored report is damaged, or larger than its limit") from None
    if not isinstance(files, dict) or not all(isinstance(each, str) for each in files.values()):
        raise ValueError("the stored report is not a mapping from file names to texts")
    for name in _FILES:
        (folder / name).write_text(files.get(name, ""), encoding="utf-8", errors="backslashreplace")
