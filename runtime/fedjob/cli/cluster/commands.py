"""Subcommands for jobs on a cluster, one function each, thin over `fedjob.cluster`.

Its modules are imported when a command runs, so that a local run neither waits for them nor needs their dependencies.
"""

from __future__ import annotations

import shlex
import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ...base.program import program
from ...base.terminal import confirmed, emit, say
from ...cluster.access import needs
from ...cluster.errors import EXIT_USAGE, JobRejected
from ...cluster.events import listening
from ...cluster.printer import Printer
from ..options import (
    Baseline,
    BestOption,
    OptionalJobFile,
    Output,
    OutputOption,
    Overrides,
    Seeds,
    Vary,
    choose_job_file,
)
from . import hub_commands, results_commands, site_commands
from .options import EXIT_CODES, Context, Format, Image, JobName, Kubeconfig, Namespace, parse_duration
from .runner import on_cluster, refuse

if TYPE_CHECKING:
    from ...cluster.client import Connection
    from ...cluster.control.manifest import Source
    from ...jobfile.job_series import SeriesOptions

_PANEL = "On a cluster"


def register(app: typer.Typer) -> None:
    """Add the commands to the CLI."""
    command = app.command
    command(epilog=EXIT_CODES)(manifest)  # works without a cluster
    for function in (submit, upload, get, status, logs, suspend, resume, download, cancel):
        command(epilog=EXIT_CODES, rich_help_panel=_PANEL)(function)
    app.add_typer(results_commands.app, name="results", rich_help_panel=_PANEL)
    app.add_typer(site_commands.app, name="site", rich_help_panel=_PANEL)
    app.add_typer(hub_commands.app, name="hub", rich_help_panel=_PANEL)


# `submit` starts training at the sites, so it has no default file.
JobFile = Annotated[
    Path, typer.Argument(metavar="FILE", help="Job file: YAML, JSON or TOML, as for `run`.", show_default=False)
]
Files = Annotated[
    list[str] | None,
    typer.Option(metavar="PATTERN", help="Files to include from the job file's folder, e.g. 'lib/*.py'. Repeatable."),
]
Include = Annotated[
    list[str] | None,
    typer.Option(metavar="PATTERN", help="Text files to send besides the code, e.g. 'conf/*.json'. Repeatable."),
]


def manifest(
    job: OptionalJobFile = None,
    overrides: Overrides = None,
    files: Files = None,
    image: Annotated[
        str | None,
        typer.Option(help="Image of the training script. Default: the job's own.", show_default=False),
    ] = None,
    include: Include = None,
) -> None:
    """Print a job and its code as one YAML file, for `kubectl apply`, GitOps and `fedjob run`.

    Example: `fedjob manifest job.yaml > cluster.yaml`, then `kubectl apply -n team-a -f cluster.yaml`
    """
    from ...cluster.control.manifest import needs_server_side, one_file
    from ...jobfile import JobFileError

    job = choose_job_file(job)
    sources = read_pinned(job, files, include, overrides, image)
    try:
        documents = [one_file(source, image) for source in sources]
    except JobFileError as e:
        refuse(str(e))
    emit("---\n".join(documents))
    for source in sources:
        _note_uploads(job, source)
    if any(map(needs_server_side, documents)):
        say(f"{job}: too large for a client-side `kubectl apply`; use: kubectl apply --server-side", err=True)


def _note_uploads(job: Path, source: Source) -> None:
    if source.model_path:
        upload_it = f"{program()} upload {source.job.metadata.name} {shlex.quote(str(source.model_path))}"
        say(f"{job}: once applied, the job waits for its initial model: {upload_it} -n NAMESPACE", err=True)
    if source.job.spec.model.base:
        folder = [str(source.base_path)] if source.base_path else []
        upload_it = f"{program()} upload {shlex.join([source.job.metadata.name, *folder])} --base"
        say(f"{job}: once applied, the job waits for its base model: {upload_it} -n NAMESPACE", err=True)


def submit(
    job: JobFile,
    overrides: Overrides = None,
    files: Files = None,
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Watch the job until it ends.")] = False,
    check: Annotated[
        bool,
        typer.Option(
            "--check",
            help="Ask the sites whether they accept the job, and leave it suspended. Exits with 0 only if all do.",
        ),
    ] = False,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    include: Include = None,
    resume: Annotated[
        bool, typer.Option("--resume", help="Apply the file to the suspended or failed job of its name, and resume it.")
    ] = False,
    vary: Vary = None,
    seeds: Seeds = None,
    baseline: Baseline = False,
) -> None:
    """Submit a job to a cluster. The job file is the same as for `fedjob run`.

    By default, the job includes the Python files in its folder, and the scripts and configuration files that its
    command names; with an image or files of its own, it includes neither. Other files, such as data, are sent only if
    --include or --files selects them. For packages and more code, see `fedjob image build`.

    The models of spec.model.base and spec.model.initial.path are uploaded. After an interruption, the same command
    resumes the upload.

    Example: `fedjob submit job.yaml -n team-a --watch`

    Would every site run it? `fedjob submit job.yaml --check`

    A file with several jobs is a study, whose steps each site approves at once.

    Three seeds, each with its baseline: `fedjob submit job.yaml --seeds 3 --baseline`
    """
    from ...jobfile.job_series import SeriesOptions

    if check and watch:
        refuse("--check: does not start the job, so there is nothing for --watch")
    if check and resume:
        refuse("--check leaves a job suspended and --resume continues it; use one of them")
    sources = _read_sources(job, files, include, overrides, SeriesOptions(vary or (), seeds, baseline))
    series = sources[0].series

    async def work(cluster: Connection) -> int:
        from ...cluster.control.lifecycle import existing
        from ...cluster.control.submission import look_up
        from .formats import print_objects
        from .submit import check_all, submit_all, submit_one

        submissions = await look_up(cluster, sources, namespace)
        with redirect_stdout(sys.stderr if output == "json" else sys.stdout):
            if check:
                code = await check_all(cluster, submissions, is_series=bool(series))
            elif series:
                code = await submit_all(cluster, submissions, resume=resume, watch=watch)
            else:
                code = await submit_one(cluster, submissions[0], resume=resume, watch=watch)
        if output == "json":
            place = submissions[0].document["metadata"]["namespace"]
            jobs = [job for each in submissions if (job := await existing(cluster, place, each.name))]
            for document in [{"apiVersion": "v1", "kind": "List", "items": jobs}] if series else jobs:
                print_objects(document, output)
        return code

    uploads = any(source.has_uploads for source in sources)
    if series:
        needed = needs.submit("", creates=True, watch=True, uploads=uploads)
    else:
        name = sources[0].job.metadata.name
        needed = needs.submit(name, creates=not resume, watch=watch or check or resume, uploads=uploads)
    on_cluster(kubeconfig, context, namespace, work, needs=needed)


def upload(
    name: JobName,
    file: Annotated[
        Path | None,
        typer.Argument(metavar="FILE", help="Safetensors file, or folder of a model or adapter.", show_default=False),
    ] = None,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    base: Annotated[
        bool, typer.Option("--base", help="Upload spec.model.base: from FILE, or else from where the job names it.")
    ] = False,
) -> None:
    """Upload the initial model or the base model of a job that was created without `submit`.

    An interrupted upload resumes by itself, or when the command is run again. The job's spec is not changed.

    Example: `fedjob upload digits start.safetensors`
    """
    if file is None and not base:
        refuse("name the FILE of the initial model, or add --base for the base model")

    async def work(cluster: Connection) -> None:
        from ...cluster.control.base_model import upload_base_of
        from ...cluster.control.initial_model import upload_file

        if base or file is None:
            await upload_base_of(cluster, name, file)
        else:
            await upload_file(cluster, name, file)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.job_files(name, "patch"))


def read_pinned(
    job: Path, files: list[str] | None, include: list[str] | None, overrides: list[str] | None, image: str | None
) -> list[Source]:
    """Return a file's jobs with their code and the digests of their initial models. Exits if a cluster cannot run one."""
    from ...cluster.control.local_model import with_digest
    from ...jobfile.job_series import SeriesOptions

    sources = _read_sources(job, files, include, overrides, SeriesOptions(), image)
    try:
        return list(map(with_digest, sources))
    except JobRejected as e:
        refuse(str(e))


def _read_sources(
    job: Path,
    files: list[str] | None,
    include: list[str] | None,
    overrides: list[str] | None,
    series: SeriesOptions,
    image: str | None = None,
) -> list[Source]:
    from ...cluster.control.sources import read_sources
    from ...jobfile import JobFileError, parse_override
    from ...jobfile.load import text_of

    try:
        changes = [parse_override(text) for text in overrides or ()]
        with listening(Printer()):
            return read_sources(text_of(job), job, changes, files or (), include or (), series, image)
    except (JobFileError, JobRejected) as e:
        refuse(str(e))


def get(
    name: Annotated[
        str | None, typer.Argument(metavar="JOB", help="Name of the job. Default: all jobs.", show_default=False)
    ] = None,
    everywhere: Annotated[bool, typer.Option("--all-namespaces", "-A", help="List jobs in all namespaces.")] = False,
    output: Format = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """List jobs, like `kubectl get federatedjobs`.

    Example: `fedjob get -A`

    In a script: `fedjob get digits -o json | jq -r .status.state`
    """
    if name is not None and everywhere:
        refuse("-A lists the jobs of all namespaces; for a single job, use -n NAMESPACE")

    async def work(cluster: Connection) -> int:
        from .get import show

        return await show(cluster, name, output, everywhere=everywhere)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.get(name, as_table=output in ("table", "wide")))


def status(
    name: JobName,
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Watch the job until it ends.")] = False,
    wait: Annotated[bool, typer.Option("--wait", help="Wait for the job to end, without showing progress.")] = False,
    timeout: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Stop watching or waiting after this time, e.g. 30m.", show_default=False),
    ] = None,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Show a job's progress, its sites, and each problem with its remedy.

    Example: `fedjob status digits --watch`

    In a script: `fedjob status digits --wait --timeout 2h && fedjob download digits`

    The job with its metrics, once it has ended: `fedjob status digits --wait -o json`
    """
    seconds = parse_duration("--timeout", timeout)
    if seconds is not None and not (watch or wait):
        refuse("--timeout: needs --watch or --wait")

    async def work(cluster: Connection) -> int:
        from .status import show, wait_and_show

        if watch or wait:
            return await wait_and_show(cluster, name, output, watch=watch, seconds=seconds)
        return await show(cluster, name, output)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.job(name, watch=watch or wait))


def logs(
    name: JobName,
    site: Annotated[
        list[str] | None, typer.Option(help="Show only this site's logs. Repeatable.", show_default=False)
    ] = None,
    server: Annotated[
        bool, typer.Option("--server", help="Show only the server's logs; with --site, show both.")
    ] = False,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines until the job ends.")] = False,
    since: Annotated[
        str | None, typer.Option(metavar="TIME", help="Show only lines newer than this, e.g. 10m.", show_default=False)
    ] = None,
    tail: Annotated[
        int | None, typer.Option(min=0, help="Show only this many last lines per container.", show_default=False)
    ] = None,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Print the logs of the server and all sites, merged by time.

    Example: `fedjob logs digits -f`

    Two sites, the last ten minutes: `fedjob logs digits --site hospital-a --site hospital-b --since 10m`
    """
    seconds = parse_duration("--since", since)

    async def work(cluster: Connection) -> int:
        from ...cluster.logs.pod_logs import Wanted
        from .logs import print_logs

        return await print_logs(cluster, name, Wanted(tuple(site or ()), server, seconds, tail), follow=follow)

    on_cluster(kubeconfig, context, namespace, work, needs=[*needs.job(name, watch=follow), *needs.POD_LOGS])


def suspend(name: JobName, namespace: Namespace = None, context: Context = None, kubeconfig: Kubeconfig = None) -> None:
    """Suspend a job after its current round. Its pods are deleted, its state is kept.

    Example: `fedjob suspend digits`
    """

    async def work(cluster: Connection) -> None:
        from ...cluster.control.lifecycle import pause
        from ...cluster.jobs import find

        await pause(cluster, await find(cluster, name))

    on_cluster(kubeconfig, context, namespace, work, needs=needs.job(name, "patch"))


def resume(
    name: JobName,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    adopt: Annotated[
        bool, typer.Option("--adopt", help="Continue from the volume that an earlier job of this name has left.")
    ] = False,
    claim: Annotated[
        str, typer.Option(metavar="NAME", help="With --adopt: the claim, if there are several.", show_default=False)
    ] = "",
    start_over: Annotated[
        bool, typer.Option("--start-over", help="Train from the start, and leave such a volume as it is.")
    ] = False,
) -> None:
    """Resume a suspended or failed job after its last completed round.

    Example: `fedjob resume digits`

    For a running job, this retries the failed scripts at once, and leaves the other sites alone.

    With other code, resources or sites: `fedjob submit job.yaml --resume`

    A job that was created again after a restore: `fedjob resume digits --adopt`
    """
    if adopt and start_over:
        refuse("--adopt continues from an earlier volume and --start-over leaves it alone; use one of them")
    if claim and not adopt:
        refuse("--claim: needs --adopt")

    async def work(cluster: Connection) -> None:
        from ...cluster.control import earlier_volumes
        from ...cluster.control.resume import resume
        from ...cluster.jobs import find

        if adopt:
            await earlier_volumes.adopt(cluster, name, claim)
        elif start_over:
            await earlier_volumes.start_over(cluster, name)
        else:
            await resume(cluster, await find(cluster, name))

    on_cluster(kubeconfig, context, namespace, work, needs=needs.resume(name, lists_claims=adopt or start_over))


def download(
    name: JobName,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output",
            "-o",
            help="Output file, or directory for all results. Default: JOB.safetensors, or runs/JOB-ID.",
            show_default=False,
        ),
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite an existing file.")] = False,
    image: Image = "",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    best: Annotated[bool, BestOption] = False,
    checkpoint: Annotated[
        bool,
        typer.Option(
            "--checkpoint",
            "--latest",
            help="The model after the last completed round, also of a running, suspended or failed job. Default file: "
            "JOB-round-N.safetensors.",
        ),
    ] = False,
    everything: Annotated[
        bool, typer.Option("--all", help="All results, as a run directory: models, tables, metrics and the report.")
    ] = False,
    claim: Annotated[
        str,
        typer.Option(metavar="NAME", help="The claim of a deleted job, from `results list`.", show_default=False),
    ] = "",
) -> None:
    """Download the results of a job from its server's volume, and print their path.

    A job with a global model gives that model's file, verified by its digest. Any other job gives a run directory with
    its tables, its statistics or the model of each site. An interrupted download resumes by itself, or when the command
    is run again. If no job has the name, the results are those that the hub keeps of the last deleted one.

    Example: `fedjob download digits -o model.safetensors`
    """
    if best and checkpoint:
        refuse("--best and --checkpoint name different models; use one of them")
    if everything and (best or checkpoint):
        refuse("--all downloads all results of a complete job; remove --best or --checkpoint")

    async def work(cluster: Connection) -> None:
        from ...cluster.downloads.checkpoint import download_checkpoint
        from ...cluster.downloads.models import download_model
        from ...cluster.downloads.results import download_results
        from ...cluster.jobs import has_global_model
        from ...cluster.kept.deleted_job import open_job

        try:
            async with open_job(cluster, name, image, claim) as job:
                if checkpoint:
                    path = await download_checkpoint(cluster, job, output, image, force=force)
                elif best or (has_global_model(job) and not everything):
                    path = await download_model(cluster, job, output, image, force=force, best=best)
                else:
                    path = await download_results(cluster, job, output, image)
        except OSError as e:
            refuse(
                f"cannot write {output or e.filename or 'the download'}: {e.strerror or e}; name another place with -o"
            )
        say(path)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.job_files(name))


def cancel(
    name: JobName,
    others: Annotated[
        list[str] | None, typer.Argument(metavar="MORE...", help="Further jobs, such as those of a series.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Delete a job and its pods. To only pause it, use `suspend`.

    The hub keeps the job's results or its last checkpoint for a time; see `fedjob results`.

    Example: `fedjob cancel digits`
    """
    if not yes and not sys.stdin.isatty():
        refuse("no terminal to ask for confirmation; to delete the job without it, use --yes")
    names = [name, *(others or ())]

    async def work(cluster: Connection) -> int:
        from ...cluster.control.lifecycle import delete, describe_deletion
        from ...cluster.jobs import find

        jobs = {each: await find(cluster, each) for each in names}  # first, so that a typo deletes nothing
        for each, job in jobs.items():
            if not (yes or confirmed(f"{await describe_deletion(cluster, job)}\nDelete it?")):
                say(f"{each} was not deleted", err=True)
                return EXIT_USAGE
            await delete(cluster, job)
        return 0

    rights = [right for each in names for right in needs.job(each, "delete")]
    on_cluster(kubeconfig, context, namespace, work, needs=rights)
