"""Commands of the `fedjob` CLI, one function each. The entry point is in `main`."""

from __future__ import annotations

import copy
import functools
import json
import signal
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, NoReturn

import typer
from typer.core import TyperCommand

from .. import FedJobError, __version__
from ..api import FederatedJob
from ..base import interrupts
from ..base.files import expand_home
from ..base.terminal import emit, say, say_error
from ..jobfile import JobFileError, cluster_only, json_schema, parse_override, reason
from ..jobfile.load import text_of
from . import EXIT_INTERRUPTED, bridge, export, sign, track
from . import console as console_command
from . import policy as policy_commands
from .approvals import commands as approval_commands
from .audit import commands as audit_commands
from .cluster import commands as cluster_commands
from .cluster import options as cluster_options
from .data import commands as data_commands
from .image import commands as image_commands
from .options import (
    Baseline,
    CommandGroup,
    OptionalJobFile,
    Output,
    OutputOption,
    Overrides,
    Seeds,
    Vary,
    choose_job_file,
)

if TYPE_CHECKING:
    from ..local.policies import PolicyFile
    from ..local.run import LocalDatabase

EXIT_CODES = """Exit codes: 0 success, 1 the job failed, 2 invalid job file or option, 130 interrupted."""

# The help lists commands in the order in which a project needs them. Those not named here follow, as registered.
_HELP_ORDER = (
    "new", "validate", "run", "report", "data", "track", "export", "image", "manifest", "sign", "policy", "audit",
    "bridge", "schema", "digest", "submit", "status", "logs", "get", "download", "suspend", "resume", "cancel",
    "results", "approvals", "approve", "deny", "console",
)  # fmt: skip


class Commands(CommandGroup):
    """The command group. Ctrl-C ends a command with one line; a job on a cluster is not affected."""

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands, in the order of the help."""
        names = super().list_commands(ctx)
        first = [name for name in _HELP_ORDER if name in names]
        return first + [name for name in names if name not in first]

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments, which may print the help."""
        for command in self.commands.values():  # typer would list those without a panel first
            if not isinstance(getattr(command, "rich_help_panel", None), str):
                command.rich_help_panel = "More commands"  # type: ignore[attr-defined]
        return super().parse_args(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        """Run the command. From here on Ctrl-C raises KeyboardInterrupt, so that it can clean up."""
        if signal.getsignal(signal.SIGINT) not in (signal.SIG_IGN, None):
            signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            say_error("interrupted")
            raise typer.Exit(EXIT_INTERRUPTED) from None


class RunCommand(TyperCommand):
    """`fedjob run`, for which the parser would take `--rounds` for a misspelled `--runs`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments."""
        for word, following in pairwise([*args, ""]):
            option, _, value = word.partition("=")
            if option == "--rounds":
                count = value or following
                _refuse(f"--rounds: no such option; use --set workflow.rounds={count if count.isdecimal() else 'N'}")
        return super().parse_args(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        """Run the command, and lose no Ctrl-C."""
        with interrupts.watched():
            return super().invoke(ctx)


app = typer.Typer(
    name="fedjob",
    cls=Commands,
    help=(
        "Federated learning with your own training script, on this machine or on a Kubernetes cluster.\n\n"
        f"Example: `fedjob new my-project`, then `fedjob run my-project/job.yaml`\n\n{EXIT_CODES}"
    ),
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode="markdown",
)

Runs = Annotated[str, typer.Option(metavar="DIR", help="Folder that holds all run folders.")]
_FIRST_PANEL = "Get started"
_RUNS = Path("runs")
_ENDINGS = (signal.SIGTERM, signal.SIGHUP)


@app.command(epilog=EXIT_CODES, rich_help_panel=_FIRST_PANEL)
def new(
    name: Annotated[
        str | None,
        typer.Argument(metavar="NAME", help="Folder to create, or `.`; the job is named after it.", show_default=False),
    ] = None,
    template: Annotated[
        str,
        typer.Option(
            "--template", "-t", metavar="TEMPLATE", help="A built-in template, or a folder with a job file to copy."
        ),
    ] = "pytorch",
    list_templates: Annotated[bool, typer.Option("--list", help="List the built-in templates and exit.")] = False,
) -> None:
    """Create a project that runs at once: a job file, a training script and its requirements.

    No file is overwritten. Of your own template, everything is copied unchanged except the job's name; version
    control, virtual environments, caches and runs are left out.

    Example: `fedjob new my-project --template pytorch`

    From a folder: `fedjob new next-project --template ./last-project`
    """
    from .new.create import create, listing

    if list_templates:
        say(listing())
        return
    if name is None:
        _refuse("NAME is missing, as in: fedjob new my-project; for the templates, use --list")
    heed_endings()
    try:
        say(create(name, template))
    except (FedJobError, JobFileError) as e:
        _refuse(str(e))


@app.command(cls=RunCommand, epilog=EXIT_CODES, rich_help_panel=_FIRST_PANEL)
def run(
    ctx: typer.Context,
    job: OptionalJobFile = None,
    overrides: Overrides = None,
    sites: Annotated[
        int | None,
        typer.Option(metavar="N", help="Simulate N sites, up to 256, which share memory and take turns on the cores."),
    ] = None,
    runs: Runs = str(_RUNS),
    resume: Annotated[bool, typer.Option("--resume", help="Resume the job's last run from where it stopped.")] = False,
    data: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=PATH", help="Path or database URL of the data set that `sites[].data` calls NAME. Repeatable."
        ),
    ] = None,
    policy: Annotated[
        list[str] | None,
        typer.Option(metavar="[SITE=]FILE", help="Apply a SitePolicy at a site, or at all others. Repeatable."),
    ] = None,
    metrics: Annotated[
        bool,
        typer.Option("--metrics", help="Serve Prometheus metrics at the addresses in the run's targets.json."),
    ] = False,
    in_place: Annotated[
        bool,
        typer.Option("--in-place", help="Run all scripts in the job file's folder, instead of a copy for each site."),
    ] = False,
    per_task: Annotated[
        bool,
        typer.Option("--per-task", help="Start each script again for every task, as a site with Slurm does."),
    ] = False,
    debug: Annotated[
        bool,
        typer.Option("--debug", help="Run all sites in one process, for debuggers or to simulate with little memory."),
    ] = False,
    output: Annotated[Output, OutputOption] = "table",
    vary: Vary = None,
    seeds: Seeds = None,
    baseline: Baseline = False,
    as_site: Annotated[
        bool,
        typer.Option(
            "--as-site",
            help="Rehearse: run the files that `submit` sends in the job's image, without a network. Also takes a SiteJob.",
        ),
    ] = False,
    engine: Annotated[
        Literal["podman", "docker"] | None,
        typer.Option(help="With --as-site: the container engine. Default: the first installed.", show_default=False),
    ] = None,
    image: Annotated[
        str | None, typer.Option(help="With --as-site: the image. Default: the job's own.", show_default=False)
    ] = None,
    files: Annotated[
        list[str] | None, typer.Option(metavar="PATTERN", help="With --as-site: the files to send, as for `submit`.")
    ] = None,
    include: Annotated[
        list[str] | None, typer.Option(metavar="PATTERN", help="With --as-site: further files, as for `submit`.")
    ] = None,
) -> None:
    """Run a job on this machine: a server and one training process per site, connected over mTLS.

    The run folder, runs/NAME-NN, holds the final model, history, logs and report.html.

    Example: `fedjob run job.yaml`, in a project from `fedjob new`

    A shorter run, with another learning rate: `fedjob run job.yaml --set workflow.rounds=3 --set trainer.env.LR=0.05`

    A hundred sites instead of the listed ones: `fedjob run job.yaml --sites 100`

    Five folds, federated against each site alone: `fedjob run job.yaml --vary trainer.env.FOLD=0,1,2,3,4 --baseline`

    Under a site's conditions, before you submit: `fedjob run job.yaml --as-site`

    A file with several jobs is a study, whose steps run in order.

    Resume after Ctrl-C or a crash: `fedjob run job.yaml --resume`
    """
    from ..jobfile.job_series import SeriesOptions, plan_series
    from ..local.execution import choose_directory, choose_mode
    from ..local.mode import Mode
    from ..local.paths import usable
    from ..local.run import Run
    from ..pretrained.pinning import pin_base
    from .run import run_and_show

    heed_endings()
    if not runs:
        _refuse("--runs '': not a folder; for the current folder, use --runs .")
    file = choose_job_file(job)
    options = SeriesOptions(vary or (), seeds, baseline)
    if as_site:
        plain_only = {"--in-place": in_place, "--per-task": per_task, "--debug": debug, "--metrics": metrics}
        _refuse_given({"--sites": sites is not None, **plain_only}, "cannot be combined with --as-site")
    else:
        _refuse_given({"--engine": engine, "--image": image, "--files": files, "--include": include}, "needs --as-site")
    rehearsals = None
    try:
        given = [parse_override(text) for text in overrides or []]
        if as_site:
            from .as_site import Request, plan_rehearsals

            request = Request(file, given, options, files or (), include or (), policy or (), image, engine)
            rehearsals = plan_rehearsals(request)
        series = (
            rehearsals.series
            if rehearsals
            else plan_series(text_of(file), str(file), given, options, sites, resume=resume, is_local=True)
        )
        tell_once = functools.cache(say_error)
        series = series.map_jobs(lambda each: pin_base(each, file.resolve().parent, tell_once))
    except (FedJobError, JobFileError) as e:
        _refuse(str(e))
    is_series = bool(options or series.earlier_steps)
    for line in series.describe() if is_series else ():
        say_error(line)
    jobs = series.jobs
    if per_task:
        _check_per_task(jobs[series.earlier_steps :], is_pooled=sites is not None)
    where = _data(data or [], jobs)
    policies = {
        each.metadata.name: _read_policies(policy or [], each, names_job=is_series, as_site=as_site) for each in jobs
    }
    if debug:
        _check_debug(jobs, policies, {"--per-task": per_task, "--metrics": metrics})

    def prepare(parsed: FederatedJob, folder: Path) -> tuple[Run, Mode]:
        source = file.resolve().parent
        this = Run(parsed, folder.resolve(), source, where, metrics, policies[parsed.metadata.name], standby=ctx.obj)
        if rehearsals is not None:
            return this, rehearsals.create_mode(this)
        _note_unused(parsed)
        is_per_task = per_task and not _list_per_task_obstacles(parsed)  # an earlier step may have to stay connected
        return this, choose_mode(
            in_place=in_place, has_generated_sites=sites is not None, per_task=is_per_task, debug=debug
        )

    try:
        if is_series:
            from .run_series import run_series

            raise typer.Exit(run_series(series, prepare, expand_home(runs), output, resume=resume, as_site=as_site))
        with usable(f"--runs {runs}"):
            this, mode = prepare(jobs[0], choose_directory(expand_home(runs), series.name, resume=resume))
    except FedJobError as e:
        _refuse(str(e))
    raise typer.Exit(run_and_show(this, mode, output, resume=resume))


def _refuse_given(options: Mapping[str, object], why: str) -> None:
    for option in filter(options.get, options):
        _refuse(f"{option}: {why}")


def _read_policies(
    given: Sequence[str], job: FederatedJob, *, names_job: bool, as_site: bool
) -> Mapping[str, PolicyFile]:
    from ..local.policy_files import for_run

    try:
        return for_run(given, job, as_site=as_site)
    except (FedJobError, JobFileError) as e:
        _refuse(f"{job.metadata.name}: {e}" if names_job else str(e))


def _check_debug(
    jobs: Sequence[FederatedJob], policies: Mapping[str, Mapping[str, PolicyFile]], excluded: Mapping[str, bool]
) -> None:
    """excluded: whether each option that needs several processes was given."""
    from ..local.debug_run import find_obstacles

    for option in filter(excluded.get, excluded):
        _refuse(f"--debug: cannot be combined with {option}, which needs a process for each site")
    for job in jobs:
        for obstacle in find_obstacles(job, policies[job.metadata.name]):
            _refuse(f"--debug: {obstacle}")


def _check_per_task(jobs: Sequence[FederatedJob], *, is_pooled: bool) -> None:
    if is_pooled:
        _refuse("--per-task: cannot be combined with --sites, whose sites share one process's imports")
    for job in jobs:
        if obstacles := _list_per_task_obstacles(job):
            _refuse(f"--per-task: {'; '.join(obstacles)}")


def _list_per_task_obstacles(job: FederatedJob) -> list[str]:
    from ..trust.policy.per_task import find_obstacles

    return list(find_obstacles(job.spec.workflow, job.spec.privacy))


@app.command(epilog=EXIT_CODES)
def digest(
    file: Annotated[
        Path, typer.Argument(metavar="FILE", help="Model file, such as model.safetensors.", exists=True, dir_okay=False)
    ],
) -> None:
    """Print a model's digest, to compare it with the one in a run's history, report or status.

    Example: `fedjob digest runs/mnist-01/model.safetensors`
    """
    from ..transport.objects.tensor_file import file_digest

    say(file_digest(file))


@app.command(epilog=EXIT_CODES, rich_help_panel=_FIRST_PANEL)
def validate(job: OptionalJobFile = None) -> None:
    """Check a job file and its Python files without running them.

    Prints one line per problem: file, line, field, value, and what is allowed.

    Example: `fedjob validate job.yaml`
    """
    from ..jobfile.job_series import load_jobs

    job = choose_job_file(job)
    try:
        jobs = load_jobs(job)
    except JobFileError as e:
        _refuse(str(e))
    for parsed in jobs:
        _validate_job(parsed, job)


def _validate_job(parsed: FederatedJob, job: Path) -> None:
    from ..base.text.formatting import plural
    from ..local.python_command import describe_missing_script
    from ..local.workflow_files import check_workflow

    verdict = "valid"
    # No error: on a cluster, the script may come from the image or from `fedjob submit --files`.
    if missing := describe_missing_script(parsed.spec.trainer, job.parent):
        say_error(f"{missing}; for a local run, create it or correct the command")
        verdict = verdict if parsed.spec.trainer.image else "but its script is missing"
    try:
        if base := parsed.spec.model.base:
            from ..pretrained.source import check_files

            for warning in check_files(base, job.parent):
                say_error(f"warning: {warning}")
        for warning in check_workflow(parsed.spec, job.parent):
            say_error(f"warning: {warning}")
    except FedJobError as e:
        _refuse(str(e))
    if not missing:
        _check_code(parsed, job)
    _note_missing_trackers(parsed)
    _note_unused(parsed)
    _note_uncovered_types(parsed)
    sites, rounds = plural(len(parsed.spec.sites), "site"), plural(parsed.spec.workflow.rounds, "round")
    say(f"{job}: {parsed.metadata.name}: {sites}, {rounds}, {verdict}")


def _check_code(job: FederatedJob, file: Path) -> None:
    from ..cluster.control.folder_check import check_folder

    findings = check_folder(job, file)
    if errors := [finding.message for finding in findings if finding.is_fatal]:
        _refuse("\n".join(errors))
    for finding in findings:
        say_error(f"warning: {finding.message}")


def _note_uncovered_types(job: FederatedJob) -> None:
    study = job.spec.study
    if study and study.scope and study.scope.vary:
        from ..cluster.control.study_scope import explain_uncovered_types

        if why := explain_uncovered_types(job):
            say_error(f"warning: {why}")


def _note_missing_trackers(job: FederatedJob) -> None:
    """Warn of plugins that are not installed here. On a cluster, the hub may have them."""
    for position, tracker in enumerate(job.spec.trackers):
        if tracker.plugin:
            from ..results.trackers.entry_points import find_plugin

            try:
                find_plugin(tracker.plugin)
            except FedJobError as e:
                say_error(f"warning: spec.tracking[{position}].plugin: {e}")


def _note_unused(job: FederatedJob) -> None:
    """Print the fields that a local run ignores, one line per reason."""
    fields: dict[str, list[str]] = {}
    for path in cluster_only(job):
        fields.setdefault(reason(path), []).append(path)
    for why, paths in fields.items():
        say_error(f"ignored in a local run: {', '.join(paths)} ({why})")


@app.command(epilog=EXIT_CODES)
def schema() -> None:
    """Print the JSON Schema of job files, for completion and validation in an editor.

    Example: `fedjob schema > fedjob.schema.json`

    Then start job.yaml with the line `# yaml-language-server: $schema=fedjob.schema.json`
    """
    emit(json.dumps(json_schema(), indent=2) + "\n")


@app.command(epilog=cluster_options.EXIT_CODES, rich_help_panel=_FIRST_PANEL)
def report(
    runs: Annotated[
        list[str],
        typer.Argument(
            metavar="RUN...",
            help="Folders of runs or series, e.g. runs/mnist-01, or names of jobs on a cluster. Several are compared.",
            show_default=False,
        ),
    ],
    output: Annotated[
        Path | None,
        typer.Option(
            "--output",
            "-o",
            help="File to write. Default: RUN/report.html, JOB.html, or comparison.html beside the run folders. "
            "FILE.csv gets the tables of one run, such as a regression's coefficients.",
            show_default=False,
        ),
    ] = None,
    over: Annotated[
        list[str] | None,
        typer.Option(
            metavar="FIELD",
            help="Also average over this field, besides workflow.seed and trainer.env.FOLD. Repeatable.",
            show_default=False,
        ),
    ] = None,
    image: cluster_options.Image = "",
    namespace: cluster_options.Namespace = None,
    context: cluster_options.Context = None,
    kubeconfig: cluster_options.Kubeconfig = None,
) -> None:
    """Build the HTML report of a run, or compare several runs, during the job or after it.

    A comparison overlays the runs' curves, and lists their last values and what differs in their specs and scripts.
    Runs that differ only in seed or fold are averaged, and a run with a baseline shows what each site gains.

    Example: `fedjob report runs/mnist-01`

    Compare runs: `fedjob report runs/mnist-01 runs/mnist-02`

    For a job on a cluster: `fedjob report digits -n team-a`
    """
    from .report import Cluster, report

    report(runs, output and expand_home(output), Cluster(image, namespace, context, kubeconfig), over or ())


app.command(epilog=track.EXIT_CODES)(track.track)
app.command(epilog=bridge.EXIT_CODES)(bridge.bridge)
app.command(epilog=export.EXIT_CODES)(export.export)
cluster_commands.register(app)
approval_commands.register(app)
app.command(epilog=console_command.EXIT_CODES, rich_help_panel="Web console")(console_command.console)
app.command(epilog=sign.EXIT_CODES)(sign.sign)
app.add_typer(data_commands.app, name="data")
app.add_typer(image_commands.app, name="image")
app.add_typer(policy_commands.app, name="policy")
app.add_typer(audit_commands.app, name="audit")


def app_for(arguments: Sequence[str]) -> typer.Typer:
    """Return the CLI with only the command that the arguments start with, if any: typer is slow to build them all."""
    narrow, first = copy.copy(app), arguments[:1]
    narrow.registered_commands = [c for c in app.registered_commands if c.callback and c.callback.__name__ in first]
    narrow.registered_groups = [group for group in app.registered_groups if group.name in first]
    return narrow if narrow.registered_commands or narrow.registered_groups else app


def _version(wanted: bool) -> None:
    if wanted:
        say(f"fedjob {__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    pass


def _data(pairs: list[str], jobs: Sequence[FederatedJob]) -> dict[str, Path | LocalDatabase]:
    """Return where each data set is. A name given twice, or used by no site, is refused as a likely typo."""
    from ..base.text.sanitize import hide_passwords
    from ..local.paths import parse_data

    used = sorted({site.data for job in jobs for site in job.spec.sites if site.data is not None})
    known = f"the job's sites use {', '.join(used)}" if used else "no site of the job sets the field data"
    found = dict[str, str]()
    for given in pairs:
        name, separator, path = given.partition("=")
        pair = hide_passwords(given)
        if not separator or not name or not path or "://" in name:
            _refuse(f"--data {pair}: expected NAME=PATH, e.g. --data cohort-2024=/srv/cohort")
        if name not in used:
            _refuse(f"--data {pair}: {jobs[0].metadata.name} has no data {name}; {known}")
        if name in found:
            _refuse(f"--data {pair}: {name} is already set to {hide_passwords(found[name])}; {known}")
        found[name] = path
    return {name: parse_data(path) for name, path in found.items()}


def heed_endings() -> None:
    """Treat SIGTERM and SIGHUP as Ctrl-C, which removes keys and prints how to resume. `nohup` stays in force."""
    for number in _ENDINGS:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _interrupt)


def _interrupt(*_: object) -> None:
    for number in _ENDINGS:  # a closing terminal sends SIGHUP twice, from the shell and from the kernel
        signal.signal(number, signal.SIG_IGN)
    interrupts.interrupt()


def _refuse(message: str) -> NoReturn:
    say_error(message)
    raise typer.Exit(2)
