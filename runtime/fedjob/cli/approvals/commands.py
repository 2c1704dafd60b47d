"""The options of the commands. They load `showing` and `deciding` late, which other commands do not need."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ...base.text.sanitize import one_line
from ..cluster.options import Context, Kubeconfig, parse_duration
from ..cluster.runner import refuse
from ..options import Output, OutputOption

if TYPE_CHECKING:
    from ...cluster.sites.site import Place

_EXIT_CODES = (
    "Exit codes: 0 success, 1 the site refuses the job despite an approval, 2 invalid option, ambiguous name or "
    "answered with no, 3 cluster unreachable, request denied, or job not found, changed or ended, 4 recorded, but the "
    "operator has not answered, 130 interrupted."
)
_LIST_EXIT_CODES = (
    "Exit codes: 0 success, 2 invalid option or ambiguous name, 3 cluster unreachable, request denied, or site or job "
    "not found, 130 interrupted."
)
_JOB_HELP = (
    "The job's name, NAMESPACE/NAME with its namespace at the hub, the name of its SiteJob, or an approved study's ID."
)
DEFAULT_TIMEOUT = "15s"
_PANEL = "At a site"


def _parse_digest(text: str) -> str:
    # No prefix: a hub could search for two assignments that share one.
    if not re.fullmatch("[0-9a-fA-F]{64}", text):
        raise typer.BadParameter(f"'{one_line(text, 80)}': expected all 64 digits that `fedjob approvals JOB` prints")
    return text.lower()


Job = Annotated[str, typer.Argument(metavar="JOB", help=_JOB_HELP, show_default=False)]
Namespace = Annotated[
    str | None,
    typer.Option("--namespace", "-n", help="Namespace of the site. Default: the context's.", show_default=False),
]
Full = Annotated[bool, typer.Option("--full", help="Also show the job's files and all settings, and shorten nothing.")]
Digest = Annotated[
    str | None,
    typer.Option(
        "--digest",
        parser=_parse_digest,
        metavar="DIGEST",
        help="Do not ask; act only if the job still has this digest, which the command `approvals JOB` shows.",
        show_default=False,
    ),
]
OptionalJob = Annotated[str | None, typer.Argument(metavar="JOB", help=_JOB_HELP, show_default=False)]
Everything = Annotated[bool, typer.Option("--all", help="Also list the jobs that do not wait, and ended studies.")]
InHistory = Annotated[
    bool,
    typer.Option(
        "--history", help="List the site's decisions, also on deleted jobs. JOB is then a text to search for."
    ),
]
Archive = Annotated[
    Path | None,
    typer.Option(
        metavar="DIR",
        help="Make room in the history: move automatic decisions on deleted jobs to files in this directory.",
        show_default=False,
    ),
]
LiftDenial = Annotated[
    bool,
    typer.Option(
        "--lift-denial", help="With --digest: approve the job even if it is denied, or its study is withdrawn."
    ),
]
Reason = Annotated[
    str, typer.Option(metavar="TEXT", help="Why, for the job's author and the audit log.", show_default=False)
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask; deny the job as it is now.")]
Timeout = Annotated[str, typer.Option(metavar="TIME", help="How long to wait for the site's operator.")]


def approvals(
    job: OptionalJob = None,
    everything: Everything = False,
    history: InHistory = False,
    archive: Archive = None,
    full: Full = False,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """List the jobs that wait for approval at a site, or show one job.

    For one job, it shows who submitted it, its code, its data, what will leave the site, its privacy cost and its digest.

    Example: `fedjob approvals -n hospital-a`

    One job with its code: `fedjob approvals digits -n hospital-a --full`
    """
    run_approvals(
        _find_place(kubeconfig, context, namespace),
        job,
        output,
        archive,
        everything=everything,
        history=history,
        full=full,
    )


def approve(
    job: Job,
    digest: Digest = None,
    lift_denial: LiftDenial = False,
    full: Full = False,
    timeout: Timeout = DEFAULT_TIMEOUT,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Show a job that waits at a site, ask, and approve exactly what was shown. Also lifts a denial.

    If the job's study declares a scope, the question is about all its jobs. If the job changes in between,
    nothing is approved. The hub is told your Kubernetes user name. To approve a site
    that joins a hub, use `fedjob site approve`.

    Example: `fedjob approve digits -n hospital-a --full`
    """
    place = _find_place(kubeconfig, context, namespace)
    run_approve(place, job, digest, timeout, output, full=full, lift_denial=lift_denial)


def deny(
    job: Job,
    reason: Reason,
    digest: Digest = None,
    yes: Yes = False,
    full: Full = False,
    timeout: Timeout = DEFAULT_TIMEOUT,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Show a job at a site, ask, and deny it. A running job stops, under any rule.

    The hub is told the reason and your Kubernetes user name. `fedjob approve` lifts the denial. With the ID of an
    approved study, this command withdraws that approval.

    Example: `fedjob deny digits -n hospital-a --reason "not covered by the ethics approval"`
    """
    run_deny(_find_place(kubeconfig, context, namespace), job, reason, digest, timeout, output, full=full, yes=yes)


def run_approvals(
    place: Place, job: str | None, output: Output, archive: Path | None, *, everything: bool, history: bool, full: bool
) -> None:
    """Carry out `approvals` at any kind of site."""
    if archive is not None and (job or everything or full):
        refuse("--archive: applies to the whole history; remove JOB, --all and --full")
    if history and full:
        refuse(f"--full: shows one record, as in: {place.write_command('approvals', 'RECORD', '--full')}")
    if job is None and full:
        refuse(f"--full: needs JOB, as in: {place.write_command('approvals', 'digits', '--full')}")
    if job is not None and everything:
        refuse("--all: lists jobs; remove it, or remove JOB")
    from . import showing

    if archive is not None:
        showing.archive_history(place, archive)
    elif history:
        showing.show_history(place, job or "", output)
    elif job is None:
        showing.show_list(place, output, everything=everything)
    else:
        showing.show_job(place, job, output, is_full=full)


def run_approve(
    place: Place, job: str, digest: str | None, timeout: str, output: Output, *, full: bool, lift_denial: bool
) -> None:
    """Carry out `approve` at any kind of site."""
    seconds = parse_duration("--timeout", timeout) or 0
    if digest is None and not sys.stdin.isatty():
        review = place.write_command("approvals", "JOB")
        refuse(f"no terminal to ask for confirmation; pass --digest with the digest from `{review}`")
    from . import deciding
    from .request import Request

    request = Request(place, job, digest, full, seconds, output)
    raise typer.Exit(deciding.approve(request, lifts_denial=lift_denial))


def run_deny(
    place: Place, job: str, reason: str, digest: str | None, timeout: str, output: Output, *, full: bool, yes: bool
) -> None:
    """Carry out `deny` at any kind of site."""
    seconds = parse_duration("--timeout", timeout) or 0
    from ...trust.approvals.answers import check_reason
    from . import deciding
    from .request import Request

    try:
        check_reason(reason)
    except ValueError as e:
        refuse(f"--reason: {e}")
    if digest is None and not yes and not sys.stdin.isatty():
        refuse("no terminal to ask for confirmation; pass --digest, or --yes to deny the job as it is now")
    request = Request(place, job, digest, full, seconds, output)
    raise typer.Exit(deciding.deny(request, reason, asks=digest is None and not yes))


def _find_place(kubeconfig: Path | None, context: str | None, namespace: str | None) -> Place:
    from .cluster_place import ClusterPlace

    return ClusterPlace(kubeconfig, context, namespace)


def register(app: typer.Typer) -> None:
    """Add the commands to the CLI."""
    app.command(epilog=_LIST_EXIT_CODES, rich_help_panel=_PANEL)(approvals)
    app.command(epilog=_EXIT_CODES, rich_help_panel=_PANEL)(approve)
    app.command(epilog=_EXIT_CODES, rich_help_panel=_PANEL)(deny)
