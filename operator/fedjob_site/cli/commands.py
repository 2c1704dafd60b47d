"""The commands of `fedjob-site`, one function each."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import typer

from fedjob import __version__
from fedjob.api.limits import OUTPUT_BYTES
from fedjob.base.terminal import say
from fedjob.cli.approvals import commands as approval_commands
from fedjob.cli.approvals.commands import (
    DEFAULT_TIMEOUT,
    Digest,
    Everything,
    Full,
    Job,
    LiftDenial,
    OptionalJob,
    Reason,
    Timeout,
    Yes,
)
from fedjob.cli.audit import commands as audit_commands
from fedjob.cli.audit.commands import After, EventFilter, Heads, JobFilter, Since, StudyFilter
from fedjob.cli.cluster.options import parse_duration
from fedjob.cli.cluster.runner import refuse
from fedjob.cli.console import Port
from fedjob.cli.options import CommandGroup, Output, OutputOption, Overrides
from fedjob.cluster.errors import EXIT_CLUSTER, ClusterError
from fedjob.errors import FedJobError
from fedjob.jobfile import JobFileError
from fedjob_operator.kube.cluster import ApiError

from ..engines.engine import EngineError
from ..home import HOME_VARIABLE, Home, find_default_home
from . import administration, job_files, joining, status_report
from .approvals import MachinePlace

_EXIT_CODES = (
    "Exit codes: 0 success, 1 a check has failed, 2 invalid file or option, or no site, 3 job not found or store "
    "unreadable, 4 the service has not answered, 130 interrupted."
)
_EXIT_FAILED = 1
_SET_UP, _JOBS = "Set up", "Jobs"

app = typer.Typer(
    cls=CommandGroup,
    help="Take part in federated jobs with one Linux machine, or with a Slurm cluster.\n\n"
    f"Example: `fedjob-site join join-code.txt --policy site.yaml`\n\n{_EXIT_CODES}",
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode="markdown",
)
audit = typer.Typer(no_args_is_help=True, help="Show and verify the site's audit logs.")

HomeOption = Annotated[
    Path | None,
    typer.Option(
        "--home",
        envvar=HOME_VARIABLE,
        metavar="DIR",
        help="Folder with the site's keys and settings, one for each hub. Default: ~/.local/state/fedjob-site.",
        show_default=False,
    ),
]
QueueTimeout = Annotated[
    str, typer.Option(metavar="TIME", help="With Slurm: how long the trial may wait in the queue; 0s leaves it out.")
]
JobName = Annotated[str, typer.Argument(metavar="JOB", help="Name of the job.", show_default=False)]
OutputFormat = Annotated[Output, OutputOption]


def _print_version(is_wanted: bool) -> None:
    if is_wanted:
        say(f"fedjob-site {__version__}")
        raise typer.Exit


@app.callback()
def _options(
    _: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    pass


@app.command(epilog=_EXIT_CODES, rich_help_panel=_SET_UP)
def join(
    code: Annotated[
        str,
        typer.Argument(
            metavar="CODE", help="File with the join code, - for the standard input, or the code.", show_default=False
        ),
    ],
    policy: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="The site's engine, data and rules. A new site needs this or --data."),
    ] = None,
    data: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=DIR",
            help="Instead of --policy: offer this dataset to jobs that you approve, with Podman and the image of "
            "--load. Repeatable.",
        ),
    ] = None,
    archive: Annotated[
        Path | None, typer.Option("--load", metavar="FILE", help="Also store the image of this archive, like `load`.")
    ] = None,
    start: Annotated[
        bool, typer.Option("--start", help="Also start the service; without systemd, in the foreground.")
    ] = False,
    queue_timeout: QueueTimeout = "10m",
    home: HomeOption = None,
) -> None:
    """Check this machine with a trial container, ask the hub to admit the site, and write its systemd unit.

    Example: `fedjob-site join join-code.txt --policy site.yaml`
    """
    with _site(home) as site:
        seconds = parse_duration("--queue-timeout", queue_timeout) or 0
        raise typer.Exit(joining.join(site, code, policy, seconds, datasets=data or (), archive=archive, starts=start))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_SET_UP)
def apply(
    policy: Annotated[Path, typer.Argument(metavar="FILE", help="The changed site.yaml.", show_default=False)],
    queue_timeout: QueueTimeout = "10m",
    home: HomeOption = None,
) -> None:
    """Check new settings as `join` does, and put them in force. Jobs that they allow keep running.

    Example: `fedjob-site apply site.yaml`
    """
    with _site(home) as site:
        raise typer.Exit(joining.apply(site, policy, parse_duration("--queue-timeout", queue_timeout) or 0))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_SET_UP)
def run(home: HomeOption = None) -> None:
    """Run the service in the foreground, for a machine without systemd.

    Example: `fedjob-site run`
    """
    with _site(home) as site:
        joining.run_service(site)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_SET_UP)
def load(
    archive: Annotated[Path, typer.Argument(metavar="FILE", help="From `podman save` or `docker save`.")],
    image: Annotated[
        str,
        typer.Argument(
            metavar="IMAGE",
            help="Its name in jobs, with a digest or a tag other than latest. Default: the name in the archive.",
            show_default=False,
        ),
    ] = "",
    home: HomeOption = None,
) -> None:
    """Store an image from an archive, for a site that reaches no registry.

    Example: `fedjob-site load digits.tar registry.example.com/team/digits:1`
    """
    with _site(home) as site:
        administration.load_image(site, archive, image)


@app.command("rotate-key", epilog=_EXIT_CODES, rich_help_panel=_SET_UP)
def rotate_key(
    finish: Annotated[bool, typer.Option("--finish", help="Replace the site key with the next one.")] = False,
    home: HomeOption = None,
) -> None:
    """Create the next site key and print its fingerprint. Finish once the other sites have pinned it.

    Example: `fedjob-site rotate-key`
    """
    with _site(home) as site:
        administration.rotate_key(site, finishes=finish)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def status(output: OutputFormat = "table", home: HomeOption = None) -> None:
    """Show the connection to the hub, the site key, the budgets, and each job. Exits with 1 unless connected.

    Example: `fedjob-site status`
    """
    with _site(home) as site:
        raise typer.Exit(status_report.show(site, output))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def approvals(
    job: OptionalJob = None,
    everything: Everything = False,
    history: approval_commands.InHistory = False,
    archive: approval_commands.Archive = None,
    full: Full = False,
    output: OutputFormat = "table",
    home: HomeOption = None,
) -> None:
    """List the jobs that wait for approval, or show one: its submitter, code, data, what will leave, and its cost.

    Example: `fedjob-site approvals digits --full`
    """
    with _site(home) as site:
        approval_commands.run_approvals(
            MachinePlace(site), job, output, archive, everything=everything, history=history, full=full
        )


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def approve(
    job: Job,
    digest: Digest = None,
    lift_denial: LiftDenial = False,
    full: Full = False,
    timeout: Timeout = DEFAULT_TIMEOUT,
    output: OutputFormat = "table",
    home: HomeOption = None,
) -> None:
    """Show a job, ask, and approve exactly what was shown. The hub is told the name of your account.

    Example: `fedjob-site approve digits --full`
    """
    with _site(home) as site:
        place = MachinePlace(site)
        approval_commands.run_approve(place, job, digest, timeout, output, full=full, lift_denial=lift_denial)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def deny(
    job: Job,
    reason: Reason,
    digest: Digest = None,
    yes: Yes = False,
    full: Full = False,
    timeout: Timeout = DEFAULT_TIMEOUT,
    output: OutputFormat = "table",
    home: HomeOption = None,
) -> None:
    """Show a job, ask, and deny it. A running job stops. The hub is told the reason and the name of your account.

    Example: `fedjob-site deny digits --reason "not covered by the ethics approval"`
    """
    with _site(home) as site:
        approval_commands.run_deny(MachinePlace(site), job, reason, digest, timeout, output, full=full, yes=yes)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def console(port: Port = 0, home: HomeOption = None) -> None:
    """Serve the web console on this machine, and print a link that logs in once, as the site's account.

    Example: `fedjob-site console --port 9782`
    """
    from .console import serve_account

    with _site(home) as site:
        asyncio.run(serve_account(site, port))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def rehearse(
    job: Job,
    overrides: Overrides = None,
    resume: Annotated[bool, typer.Option("--resume", help="Resume the job's last rehearsal.")] = False,
    home: HomeOption = None,
) -> None:
    """Try a job on the site's data, with a server on this machine. Nothing is sent, approved or charged.

    Example: `fedjob-site rehearse digits --set workflow.rounds=1`
    """
    from fedjob.cli.commands import heed_endings

    from . import job_rehearsal  # loads the local runner

    heed_endings()
    with _site(home) as site:
        raise typer.Exit(job_rehearsal.rehearse(site, job, overrides or (), resume=resume))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def logs(
    job: JobName,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines, until Ctrl-C.")] = False,
    home: HomeOption = None,
) -> None:
    """Print the output of a job's script, oldest run first.

    Example: `fedjob-site logs digits -f`
    """
    with _site(home) as site:
        job_files.print_logs(site, job, follows=follow)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def download(
    job: JobName,
    to: Annotated[
        Path | None, typer.Option("--output", "-o", metavar="DIR", help="Folder to write to. Default: ./JOB.")
    ] = None,
    folder: Annotated[
        str, typer.Option(help="The job's folder, or its beginning, if the job's name has several.", show_default=False)
    ] = "",
    max_gib: Annotated[int, typer.Option(min=1, help="Most GiB to copy beside the model.")] = OUTPUT_BYTES.value >> 30,
    home: HomeOption = None,
) -> None:
    """Copy what a job has left here: the verified final model, the site's record and the script's files.

    Unlike `cp`, it follows no link that a script has made.

    Example: `fedjob-site download digits -o digits`
    """
    with _site(home) as site:
        job_files.download(site, job, to, folder, max_gib << 30)


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def suspend(home: HomeOption = None) -> None:
    """Stop all scripts, and start none until `resume`. It also works while the service is down.

    Example: `fedjob-site suspend`
    """
    with _site(home) as site:
        raise typer.Exit(administration.suspend(site))


@app.command(epilog=_EXIT_CODES, rich_help_panel=_JOBS)
def resume(home: HomeOption = None) -> None:
    """Let scripts run again after `suspend`.

    Example: `fedjob-site resume`
    """
    with _site(home) as site:
        administration.resume(site)


@audit.command(epilog=_EXIT_CODES)
def show(
    job: JobFilter = None,
    study: StudyFilter = None,
    event: EventFilter = None,
    since: Since = None,
    output: OutputFormat = "table",
    home: HomeOption = None,
) -> None:
    """Show decisions, policy changes, starts, ends, and what left the site.

    Example: `fedjob-site audit show --job digits`
    """
    with _site(home) as site:
        sources = job_files.AuditSources(site)
        audit_commands.run_show(sources, output, job=job, study=study, site=None, event=event, since=since)


@audit.command(epilog=_EXIT_CODES)
def verify(head: Heads = None, after: After = None, output: OutputFormat = "table", home: HomeOption = None) -> None:
    """Find edited, missing and reordered entries, and print the head of each chain.

    To detect a truncated or rewritten log, save the printed heads elsewhere, and pass them with `--head` next time.

    Example: `fedjob-site audit verify`
    """
    with _site(home) as site:
        sources = job_files.AuditSources(site)
        audit_commands.run_verify(sources, output, head=head, after=after, clients=True, no_archive=False)


app.add_typer(audit, name="audit", rich_help_panel=_JOBS)


@contextlib.contextmanager
def _site(home: Path | None) -> Iterator[Home]:
    """Yield the site's home, and turn every expected error into its lines and an exit code."""
    try:
        yield Home((home or find_default_home()).expanduser().absolute())
    except EngineError as e:
        refuse(str(e), _EXIT_FAILED)
    except ClusterError as e:
        refuse(str(e), e.exit_code)
    except (FedJobError, JobFileError) as e:
        refuse(str(e))
    except ApiError as e:
        refuse(f"cannot use the site's store: {e.message}", EXIT_CLUSTER)
    except BrokenPipeError:
        raise  # the reader has closed the pipe on purpose; typer exits quietly
    except OSError as e:
        refuse(f"{e.filename}: {e.strerror}" if e.filename else str(e))
