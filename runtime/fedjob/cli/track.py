"""`fedjob track`: a run's metrics and parameters, to MLflow, TensorBoard and Weights & Biases."""

from __future__ import annotations

import contextlib
import shlex
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ..api import can_be_job
from ..base.terminal import say, say_error
from ..base.text.formatting import cause, plural
from ..cluster.access import needs
from ..cluster.errors import EXIT_USAGE
from ..errors import ConfigError, StateError
from .cluster.options import Context, Image, Kubeconfig, Namespace
from .cluster.runner import from_cluster, refuse

if TYPE_CHECKING:
    from ..cluster.client import Connection
    from ..results.trackers.follower import Follower
    from ..results.trackers.source import RunFolder
    from ..results.trackers.target import Target

EXIT_CODES = (
    "Exit codes: 0 the trackers have everything, whatever the job's result, 2 invalid run folder or option, 3 tracker "
    "or cluster unreachable, or request denied, 130 interrupted."
)
_EXIT_TRACKER = 3
_LINE_SECONDS = 10  # between two lines of progress without a terminal
_NAME_ONE = "name a tracker with --mlflow URI, --tensorboard DIR, --wandb PROJECT or --tracker NAME"


def track(
    run: Annotated[
        str, typer.Argument(metavar="RUN", help="Run folder, or name of a job on a cluster.", show_default=False)
    ],
    mlflow: Annotated[str | None, typer.Option(metavar="URI", help="Tracking URI of MLflow.")] = None,
    experiment: Annotated[
        str, typer.Option(metavar="NAME", help="Experiment in MLflow. Default: the job's name.", show_default=False)
    ] = "",
    tensorboard: Annotated[str | None, typer.Option(metavar="DIR", help="Log folder of TensorBoard.")] = None,
    wandb: Annotated[str | None, typer.Option(metavar="PROJECT", help="Project in Weights & Biases.")] = None,
    image: Image = "",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    tracker: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME[=ADDRESS]", help="Tracker of an installed plugin. Repeatable.", show_default=False),
    ] = None,
) -> None:
    """Copy a run's metrics and parameters to experiment trackers, during the job or after it.

    The job and each site get a run. The command follows a running job until it ends; a second call adds only what is
    missing. Without an option, it writes to the trackers of the run's `spec.tracking`.

    Example: `fedjob track runs/mnist-01 --mlflow http://localhost:5000`

    For a job on a cluster: `fedjob track digits -n team-a --tensorboard logs`

    Credentials come from each tracker's own settings, such as `MLFLOW_TRACKING_TOKEN` and `wandb login`.
    """
    from ..results.run_folder import is_run

    targets = _named(mlflow, experiment, tensorboard, wandb, tracker or [])
    here = not (namespace or context or kubeconfig)
    if here and is_run(Path(run)):
        raise typer.Exit(_on_this_machine(Path(run), targets))
    if here and is_run(Path("runs", run)):
        refuse(f"{run}: not a run folder; did you mean {shlex.quote(f'runs/{run}')}?")
    if here and "/" in run and not Path(run).exists():
        refuse(f"{run}: no such run folder in {Path.cwd()}")
    if not can_be_job(run) or (here and Path(run).exists()):
        refuse(f"{run}: expected {'a run folder such as runs/mnist-01, or ' if here else ''}the name of a job")
    if not targets:
        refuse(f"{run}: {_NAME_ONE}")
    raise typer.Exit(_on_cluster(run, targets, image, namespace, context, kubeconfig))


def _on_cluster(
    name: str, targets: list[Target], image: str, namespace: str | None, context: str | None, kubeconfig: Path | None
) -> int:
    async def work(cluster: Connection) -> int:
        from ..cluster.downloads.track import track

        return await track(cluster, name, targets, image, show)

    before = "" if namespace or context or kubeconfig else f"{name}: no such run folder; as a job on a cluster: "
    return from_cluster(kubeconfig, context, namespace, work, before, needs=needs.job_files(name, watch=True))


def _named(
    mlflow: str | None, experiment: str, tensorboard: str | None, wandb: str | None, plugins: list[str]
) -> list[Target]:
    from ..results.trackers.target import Target

    if experiment and mlflow is None:
        refuse("--experiment: only with --mlflow URI")
    targets = [
        *([Target("MLflow", mlflow, experiment)] if mlflow is not None else []),
        *([Target("TensorBoard", tensorboard)] if tensorboard is not None else []),
        *([Target("WandB", project=wandb)] if wandb is not None else []),
    ]
    options = {target: f"--{target.type.lower()}" for target in targets}
    targets += [Target(*each.split("=", 1)) for each in plugins]
    for target in targets:
        try:
            target.check()
        except ConfigError as e:
            refuse(f"{options.get(target, '--tracker')}: {e}")
    return targets


def _on_this_machine(path: Path, targets: list[Target]) -> int:
    from ..results.trackers.source import RunFolder
    from ..results.trackers.target import targets_of

    folder = RunFolder(path)
    try:
        if not folder.alive() and folder.status() is None:
            refuse(f"{path}: nothing to track, as the job did not start; see {path / 'logs'}")
    except StateError as e:
        refuse(str(e), EXIT_USAGE)
    except OSError as e:
        refuse(f"{e.filename}: {e.strerror}")
    if not targets and (job := folder.job()):
        targets = targets_of(job, path)
    if not targets:
        refuse(f"{path}: the job has no spec.tracking; {_NAME_ONE}")
    return show(folder, targets)


def show(folder: RunFolder, targets: Sequence[Target], abandoned: Callable[[], bool] = bool) -> int:
    """Copy a run to the trackers until its job has ended, show the progress and the result; return the exit code.

    abandoned: returns whether to stop at once, without a result.
    """
    from ..results.trackers.companion import summary
    from ..results.trackers.follower import Follower

    followers = [Follower(folder, target) for target in targets]
    for follower in followers:
        follower.start()
    if folder.alive():
        say_error(f"following {folder.name} until the job ends; Ctrl-C stops only the tracking")
    told: dict[Follower, tuple[str, str]] = dict.fromkeys(followers, ("", ""))
    waits: dict[Follower, str] = dict.fromkeys(followers, "")
    with _status_line() as update:
        while busy := [follower for follower in followers if follower.is_alive()]:
            if abandoned():
                return _EXIT_TRACKER
            update(", ".join(map(_count, followers)))
            for follower in busy:
                told[follower] = _tell(follower, *told[follower])
                waits[follower] = _tell_wait(follower, waits[follower])
            busy[0].join(0.2)
    for follower in followers:
        say(summary(follower.target, follower.progress), err=not follower.progress.complete)
    return 0 if all(follower.progress.complete for follower in followers) else _EXIT_TRACKER


def _count(follower: Follower) -> str:
    progress = follower.progress
    counted = f"{progress.values:,} of {plural(progress.total, 'value')}" if progress.where else "starting"
    return f"{follower.target.title}: {counted}"


def _tell(follower: Follower, where: str, error: str) -> tuple[str, str]:
    """Say where a running job can be watched, and each new error. Returns what has been said."""
    from ..results.trackers.sink import WAITING

    progress, title = follower.progress, follower.target.title
    if not follower.folder.alive() and not progress.error.startswith(WAITING):
        return where, error  # the summary follows
    if progress.where != where:
        say_error(f"{title}: {progress.where}")
    if cause(progress.error) != error:
        say_error(f"{title}: {f'{progress.error}; retrying' if progress.error else 'writing again'}")
    return progress.where, cause(progress.error)


def _tell_wait(follower: Follower, before: str) -> str:
    """Say why a tracker waits, unless that was the last thing said about a wait. Returns what has been said."""
    waiting = follower.progress.waiting
    if waiting and waiting != before:
        say_error(f"{follower.target.title}: {waiting}")
    return waiting or before


@contextlib.contextmanager
def _status_line() -> Iterator[Callable[[str], None]]:
    if not sys.stderr.isatty():
        last, due = "", time.monotonic() + _LINE_SECONDS

        def tell(text: str) -> None:
            nonlocal last, due
            if text != last and time.monotonic() >= due:
                last, due = text, time.monotonic() + _LINE_SECONDS
                say_error(text)

        yield tell
        return
    from ..base.screen import console

    with console(stderr=True).status("") as status:
        yield status.update
