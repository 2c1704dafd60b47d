"""Run folders of any size, and a parser for the pages that are built from them."""

import json
import math
import random
from collections.abc import Sequence
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

from fedjob.results.report.page import build
from fedjob.results.report.summary import read_outcome
from fedjob.telemetry.records import (
    HISTORY_FILE,
    METRICS_FILE,
    STATUS_FILE,
    JobRef,
    LoggedValue,
    Missing,
    Progress,
    RoundRecord,
    SiteRound,
    SiteStatus,
    Status,
    Traffic,
    append,
    write_status,
)

MIB = 2**20


def record_round(
    number: int,
    names: Sequence[str],
    metrics: Sequence[str],
    missing: Sequence[Missing] = (),
    kind: Any = "Train",
    seed: int = 7,
) -> RoundRecord:
    """Return a round as of a small image model: a learning curve, noise per site, and one slow site."""
    chance = random.Random(f"{seed} {number} {kind}")
    learned = 1 - math.exp(-(number + 0.2) / 3)
    present = [name for name in names if name not in {each.site for each in missing}]
    sites = {}
    for place, name in enumerate(names):
        if name not in present:
            continue
        skill = learned * (0.97 - 0.012 * (place % 5)) + chance.uniform(-0.015, 0.015)
        values = [0.1 + 0.87 * skill, 2.3 * (1 - skill) + 0.06]
        slow = 2.6 if place == 1 else 1.0
        train = 0.0 if kind == "Evaluate" else slow * chance.uniform(1.5, 2.0)
        sites[name] = SiteRound(
            examples=812.0 + 97 * place,
            metrics=dict(zip(metrics, values, strict=False)),
            bytes_down=30 * MIB,
            bytes_up=0 if kind == "Evaluate" else 30 * MIB,
            seconds_down=chance.uniform(0.2, 0.5),
            seconds_train=train,
            seconds_up=0.0 if kind == "Evaluate" else chance.uniform(0.3, 0.9),
        )
    slowest = max((s.seconds_down + s.seconds_train + s.seconds_up for s in sites.values()), default=0.0)
    weight = sum(site.examples for site in sites.values()) or 1.0
    return RoundRecord(
        round=number,
        kind=kind,
        seconds=slowest + 0.45,
        phases={"train": slowest, "aggregate": 0.3, "checkpoint": 0.12},
        contributors=tuple(present),
        missing=tuple(missing),
        sites=sites,
        metrics={name: sum(s.examples * s.metrics[name] for s in sites.values()) / weight for name in metrics},
        bytes_in=sum(site.bytes_up for site in sites.values()),
        bytes_out=sum(site.bytes_down for site in sites.values()),
        model_digest=f"{chance.getrandbits(256):064x}",
    )


def write_run(
    folder: Path,
    *,
    sites: int = 3,
    rounds: int = 10,
    metrics: Sequence[str] = ("accuracy", "loss"),
    logged: Sequence[str] = ("train_loss",),
    evaluate: bool = True,
    steps: int = 20,
) -> Path:
    """Write a finished run. If there are several sites, round 3 lacks one."""
    folder.mkdir(parents=True)
    names = [f"hospital-{chr(97 + n)}" if sites <= 8 else f"hospital-{n:02d}" for n in range(sites)]
    lost = Missing(names[-1], "PeerLost", "the connection closed and the site did not come back within 15 s")
    records = [record_round(n, names, metrics, [lost] if n == 3 and sites > 1 else []) for n in range(rounds)]
    if evaluate:
        records.append(record_round(rounds, names, metrics, kind="Evaluate"))
    append(folder / HISTORY_FILE, *records)
    chance = random.Random(3)
    append(
        folder / METRICS_FILE,
        *(
            LoggedValue(name, n, step, key, 2.3 * math.exp(-(n + step / steps) / 3) + chance.uniform(0, 0.15))
            for n in range(rounds)
            for name in names
            for key in logged
            for step in range(steps)
        ),
    )
    status = Status(
        job=JobRef(folder.name, f"u-{folder}", 1),
        state="Complete",
        reason="RoundsCompleted",
        message=f"All {rounds} rounds are complete.",
        progress=Progress(rounds, rounds, rounds, last_round_seconds=2.0, eta_seconds=0.0),
        bytes=Traffic(sum(r.bytes_in for r in records), sum(r.bytes_out for r in records)),
        metrics=records[-1].metrics,
        sites=tuple(SiteStatus(name, "Left", restarts=int(name == names[-1]), examples=812.0) for name in names),
        updated_at=1_690_000_000.0,
    )
    write_status(folder / STATUS_FILE, status)
    return folder


def write_failed_run(folder: Path) -> Path:
    """Write a run whose only round failed: it has the result of one site of three."""
    folder.mkdir(parents=True)
    status = Status(
        job=JobRef("digits", "u-1", 1),
        state="Failed",
        reason="QuorumNotMet",
        message="Round 0 needs 2 of 3 sites, 1 came. Start the lost sites again, or lower spec.workflow.quorum.",
        progress=Progress(0, 0, 10),
        sites=(
            SiteStatus("hospital-a", "Answered", examples=812.0),
            SiteStatus(
                "hospital-b", "Lost", restarts=3, message="train.py exited with code 1; see logs/hospital-b.log"
            ),
            SiteStatus("hospital-c", "Refused", message="fc.weight holds NaN"),
        ),
        updated_at=1_690_000_000.0,
    )
    write_status(folder / STATUS_FILE, status)
    return folder


class Page(HTMLParser):
    """The parsed page: its text, its figures, and all elements with their attributes."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.texts: list[str] = []
        self.figures: list[Any] = []
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self._inside = ""
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Record the element."""
        self.elements.append((tag, dict(attrs)))
        self._inside = f"{tag} {dict(attrs).get('type', '')}"

    def handle_endtag(self, tag: str) -> None:
        """Leave the element. Scripts and styles have no children."""
        self._inside = self._inside if not self._inside.startswith(tag) else ""

    def handle_data(self, data: str) -> None:
        """Record the text, or the figure that it holds."""
        if self._inside == "script application/json":
            self.figures.append(json.loads(data))
        elif not self._inside.startswith(("script", "style")):
            self.texts.append(data)

    @property
    def text(self) -> str:
        """The page's text with normalized whitespace."""
        return " ".join(" ".join(self.texts).split())


def page_of(folder: Path) -> Page:
    return Page(build(folder).read_text())


def traces(page: Page, name: str) -> list[Any]:
    return [trace for figure in page.figures for trace in figure["data"] if trace.get("name") == name]


def write_job(folder: Path, workflow: dict[str, Any], env: dict[str, str]) -> Path:
    """Write the job file of a run, with the sites that its records have."""
    variables = [{"name": name, "value": value} for name, value in env.items()]
    spec = {
        "workflow": workflow,
        "trainer": {"command": ["python", "train.py"], "env": variables},
        "sites": [{"name": site.name} for site in read_outcome(folder).sites],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "digits"}, "spec": spec}
    (folder / "job.yaml").write_text(json.dumps(job))
    return folder
