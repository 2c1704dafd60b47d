"""The time of the web console's list pages with many jobs, against their time with a tenth of them."""

from __future__ import annotations

import contextlib
import shutil
import statistics
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import placement  # also makes the harness of the tests importable
import processes
import yaml
from figure import Figure, Settings
from folders import ROOT, emptied

from e2e.conftest import install
from fedjob_operator import names
from harness.approvals import MANUAL
from harness.console import stored_site
from harness.console.visitor import Visitor, on_loopback
from harness.kubernetes.control_plane import ADMIN, control_plane
from harness.kubernetes.kube import Kube
from harness.policies import SPEC, TRAINER

GOAL = 3.0
_REQUESTS = 30  # of each page, after one that fills the console's cache
_FILES = {"train.py": "print('a line of a training script')\n" * 200}
_STUDY = {"title": "A study with a title of usual length", "purpose": "A sentence about its purpose. " * 20}


def measure(settings: Settings) -> Figure:
    """Serve both numbers of jobs at once, and request their pages in turns."""
    if not shutil.which("etcd"):
        return Figure("skipped: etcd is not installed", 0.0, "", "", False)
    folder, counts = emptied(settings.folder / "console"), (settings.listed_jobs // 10, settings.listed_jobs)
    pages: dict[str, list[tuple[Visitor, str]]] = {}
    with processes.contained(), control_plane(placement.find_binaries()) as plane, contextlib.ExitStack() as stack:
        admin = plane.user(ADMIN)
        for path in sorted((ROOT / "crds").glob("*.yaml")):
            install(admin, yaml.safe_load(path.read_text(encoding="utf-8")))
        for count in counts:
            place = ["--kubeconfig", plane.kubeconfig(ADMIN), "--namespace", _fill_namespace(admin, count)]
            cluster = _log_in(stack, "fedjob.cli.main", place)
            machine = _log_in(stack, "fedjob_site.cli.main", ["--home", _fill_machine(folder / str(count), count)])
            pages.setdefault("Studies of a hub", []).append((cluster, "studies"))
            pages.setdefault("Inbox of a cluster", []).append((cluster, "inbox"))
            pages.setdefault("Inbox of a machine", []).append((machine, "inbox"))
        milliseconds = {name: _time_in_turns(both) for name, both in pages.items()}

    ratio = round(max(many / few for few, many in milliseconds.values()), 2)
    title = f"list pages of the console, {counts[1]:,} jobs, largest growth"
    detail = {"jobs": counts, "milliseconds": milliseconds}
    return Figure(title, ratio, f"× their time with {counts[0]:,}", f"≤ {GOAL:g}", ratio <= GOAL, detail=detail)


def _fill_namespace(admin: Kube, count: int) -> str:
    """Create a namespace with a policy, and with as many jobs as SiteJobs. Return its name."""
    namespace = f"jobs-{count}"
    admin.create(names.NAMESPACE, "", namespace)
    admin.create(names.SITE_POLICY, namespace, "default", spec={"rules": [MANUAL]})

    def create(name: str) -> None:
        job = {"study": _STUDY, "workflow": {"rounds": 10}, "trainer": {"files": _FILES}, "sites": [{"name": "a"}]}
        admin.create(names.FEDERATED_JOB, namespace, name, spec=job)
        assigned = {"job": {**SPEC["job"], "name": name}, "study": _STUDY, "trainer": {**TRAINER, "files": _FILES}}
        admin.create(names.SITE_JOB, namespace, name, spec=SPEC | assigned)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(create, (f"job-{number}" for number in range(count))))
    return namespace


def _fill_machine(folder: Path, count: int) -> Path:
    """Create a site on one machine with waiting jobs, and return its home."""
    folder.mkdir()
    with stored_site.created(folder) as site:
        for number in range(count):
            site.assign(f"job-{number}", study=_STUDY, trainer={**TRAINER, "files": _FILES})
        return site.home.path


def _log_in(stack: contextlib.ExitStack, module: str, options: Sequence[str | Path]) -> Visitor:
    visitor, link = stack.enter_context(on_loopback([sys.executable, "-m", module, "console", *options]))
    visitor.get(link)
    return visitor


def _time_in_turns(pages: Sequence[tuple[Visitor, str]]) -> list[float]:
    """Return the median milliseconds of each page."""
    seconds: list[list[float]] = [[] for _ in pages]
    for _ in range(_REQUESTS + 1):
        for (visitor, path), found in zip(pages, seconds, strict=True):
            began = time.perf_counter()
            response = visitor.session.get(visitor.base + path)
            found.append(time.perf_counter() - began)
            if _STUDY["title"] not in response.text:
                raise processes.MeasureError(f"{path} answers {response.status_code}, without its jobs")
    return [round(1000 * statistics.median(found[1:]), 1) for found in seconds]
