"""`fedjob report`: the report of one run, or the comparison of several."""

from __future__ import annotations

import difflib
import shlex
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ..api import can_be_job
from ..base.terminal import say, say_error
from ..cluster.access import needs
from ..cluster.errors import EXIT_CLUSTER, EXIT_USAGE
from ..errors import FedJobError
from ..jobfile import JobFileError
from ..jobfile.job_series import load_jobs
from ..results import series_folder
from ..results.compared_runs import distinct, labels, read_comparison
from ..results.report import comparison_page
from ..results.report.comparison import Comparison
from ..results.report.layout import write
from ..results.report.page import build
from ..results.run_folder import is_run, latest
from ..results.views.comparison_text import summary
from ..telemetry import missing_sites
from ..telemetry.records import HISTORY_FILE, STATUS_FILE, read_history, read_status
from .cluster.runner import from_cluster, refuse

if TYPE_CHECKING:
    from ..cluster.client import Connection

_RUNS = Path("runs")


@dataclass(frozen=True)
class Cluster:
    """The options that say where jobs are."""

    image: str
    namespace: str | None
    context: str | None
    kubeconfig: Path | None

    @property
    def named(self) -> bool:
        """Whether the user has named a cluster, so that a name is that of a job even if a folder has it too."""
        return bool(self.namespace or self.context or self.kubeconfig)


def report(given: Sequence[str], output: Path | None, cluster: Cluster, over: Sequence[str] = ()) -> None:
    """Write the page of these run folders, series and jobs, and print its path. over: see `Comparison`."""
    given = given if cluster.named else [run for name in given for run in _expand_series(name)]
    if len(given) == 1:
        _report_one(given[0], output, cluster)
        return
    jobs = [name for name in dict.fromkeys(given) if _is_job(name, cluster)]
    folders = _run_folders([name for name in given if name not in jobs])
    runs = [*folders, *jobs]
    if not runs:
        refuse(f"no run folder among the {len(given)} paths; try: fedjob report {_RUNS}/*")
    if len(runs) > 1 and output is not None and output.suffix.lower() == ".csv":
        refuse(f"{output}: a CSV file takes the tables of one run; name one run, or write a .html file")
    if len(runs) > 1:
        comparison = _compare(folders, jobs, cluster, over)
        write_comparison(comparison, output or _default_comparison_path(folders))
        return
    say_error(f"only one run, so nothing to compare: {runs[0]}")
    if jobs:
        _report_one(jobs[0], output, cluster)
    else:
        _build(folders[0], output)


def _expand_series(name: str) -> list[str]:
    """Return the run folders of a series, or else the name itself."""
    if not series_folder.is_series(Path(name)):
        return [name]
    try:
        return [str(folder) for folder in series_folder.list_runs(Path(name))] or [name]
    except OSError as e:
        refuse(f"{name}: cannot read this series: {e.strerror or e}")


def _compare(folders: Sequence[Path], jobs: Sequence[str], cluster: Cluster, over: Sequence[str]) -> Comparison:
    """Download the records of the jobs, and return their comparison with the run folders."""
    by_label = dict(zip(labels(folders), folders, strict=True))
    with tempfile.TemporaryDirectory() as temporary:
        for job in jobs:
            label = f"{job} (cluster)" if job in by_label else job
            by_label[label] = _download(job, Path(temporary, job), cluster)
        return _read(by_label, over, hidden_prefix=f"{temporary}/")


def compare_folders(folders: Sequence[Path]) -> Comparison:
    """Return the comparison of run folders. Exits with one line if one cannot be read."""
    return _read(dict(zip(labels(folders), folders, strict=True)), ())


def _read(by_label: Mapping[str, Path], over: Sequence[str], hidden_prefix: str = "") -> Comparison:
    try:
        return read_comparison(by_label, over)
    except ValueError as e:  # a file that is damaged, or of a newer version
        refuse(str(e).removeprefix(hidden_prefix))
    except OSError as e:
        refuse(f"{e.filename}: cannot read this run: {e.strerror or e}")


def _default_comparison_path(folders: Sequence[Path]) -> Path:
    """Return a path beside the runs if they are in one folder, or else in the working directory."""
    # Beside the runs: in the job file's folder, the next run would copy the page to every site.
    parents = {folder.parent for folder in folders}
    parent = parents.pop() if len(parents) == 1 else Path()
    return parent / comparison_page.COMPARISON_FILE


def write_comparison(comparison: Comparison, target: Path, *, to_stderr: bool = False) -> None:
    """Write the page of a comparison, and print its summary and its path."""
    try:
        write(target, comparison_page.render(comparison))
    except OSError as e:
        refuse(f"{target}: cannot write the report: {e.strerror or e}; name another file with -o")
    say(f"{summary(comparison, shutil.get_terminal_size((100, 24)).columns)}\n\nreport  {target}", err=to_stderr)


def _is_job(name: str, cluster: Cluster) -> bool:
    return can_be_job(name) and (cluster.named or not (Path(name).exists() or is_run(_RUNS / name)))


def _run_folders(given: Sequence[str]) -> list[Path]:
    """Return the run folders, each once. `runs/*` also matches other things, such as the last comparison."""
    for name in given:
        if is_run(path := Path(name)):
            continue
        if not _exists(path):
            _refuse_if_near(name)
            refuse(f"{name}: no such run folder{_similar_run(path.name)}")
        if path.suffix != ".html":
            say_error(f"skipping {name}: not a run folder (no {HISTORY_FILE})")
    return distinct([Path(name) for name in given if is_run(Path(name))])


def _exists(path: Path) -> bool:
    try:
        return path.exists() or path.is_symlink()
    except OSError:  # an invalid name
        return False


def _download(job: str, folder: Path, where: Cluster) -> Path:
    async def work(cluster: Connection) -> None:
        from ..cluster.downloads.records import download_records

        await download_records(cluster, job, folder, where.image)

    folder.mkdir()
    from_cluster(where.kubeconfig, where.context, where.namespace, work, _not_here(job, where), needs=needs.report(job))
    return folder


def _report_one(run: str, output: Path | None, cluster: Cluster) -> None:
    here = not cluster.named
    if here and is_run(Path(run)):
        _build(Path(run), output)
        return
    if here:
        _refuse_if_near(run)
    if not can_be_job(run) or (here and Path(run).exists()):
        refuse(f"{run}: not a run folder (no {HISTORY_FILE}); try: fedjob report {_meant(run)}")
    with tempfile.TemporaryDirectory() as temporary:
        folder = _download(run, Path(temporary, run), cluster)
        _build(folder, output or Path(f"{run}.html"), hidden_prefix=f"{temporary}/")


def _build(folder: Path, output: Path | None, hidden_prefix: str = "") -> None:
    try:
        page = build(folder, output)
    except ValueError as e:  # a file that is damaged, or of a newer version
        is_of_cluster = bool(hidden_prefix) and str(e).startswith(hidden_prefix)
        refuse(str(e).removeprefix(hidden_prefix), EXIT_CLUSTER if is_of_cluster else EXIT_USAGE)
    except OSError as e:
        fix = "name another file with -o" if output else "copy the folder to a place that you can write, or use -o"
        refuse(f"{output or folder}: cannot build the report: {e.strerror or e}; {fix}")
    if page.suffix.lower() == ".csv":  # a page says so itself
        _warn_of_missing_sites(folder)
    say(page)


def _warn_of_missing_sites(folder: Path) -> None:
    status = read_status(folder / STATUS_FILE)
    if status and (missing := missing_sites.find_in_records(status, read_history(folder / HISTORY_FILE))):
        say_error(f"warning: {missing_sites.describe(missing)}")


def _refuse_if_near(name: str) -> None:
    if is_run(_RUNS / name):
        refuse(f"{name}: not a run folder; did you mean: fedjob report {shlex.quote(str(_RUNS / name))}")


def _not_here(name: str, cluster: Cluster) -> str:
    """Return the text before an error of the cluster, which the user may not have meant."""
    return "" if cluster.named else f"{name}: no such run folder{_similar_run(name)}; as a job on a cluster: "


def _similar_run(name: str) -> str:
    """Suggest the run folder with the most similar name; "" if there is none."""
    found = difflib.get_close_matches(name, _runs_in(_RUNS), n=1)
    return f" (did you mean {_RUNS / found[0]}?)" if found else ""


def _runs_in(folder: Path) -> list[str]:
    try:
        return [path.name for path in folder.iterdir() if is_run(path)]
    except OSError:
        return []


def _meant(given: str) -> str:
    """Return all runs in a folder of runs, the last run of a job file, or else an example of a run folder."""
    if _runs_in(Path(given)):
        return f"{shlex.quote(str(Path(given)))}/*"
    try:
        return str(latest(_RUNS, load_jobs(Path(given))[-1].metadata.name))
    except FedJobError, JobFileError:
        return str(_RUNS / "mnist-01")
