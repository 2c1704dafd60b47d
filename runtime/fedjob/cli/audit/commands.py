"""Subcommands of `fedjob audit`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Protocol

import typer

from ...base.terminal import emit, say
from ...base.text.formatting import plural
from ...base.text.sanitize import one_line
from ...cluster.access import needs
from ...cluster.errors import EXIT_USAGE
from ...errors import FedJobError
from ..cluster.options import Context, Kubeconfig
from ..cluster.runner import from_cluster, refuse
from ..options import Output, OutputOption

if TYPE_CHECKING:
    from ...trust.audit.logs import Finding, Logs

app = typer.Typer(no_args_is_help=True, help="Show and verify the audit logs of a site.")

EXIT_BROKEN = 1
_EXIT_CODES = (
    "Exit codes: 0 the logs are intact, 1 they are not, 2 no entries, unreadable file or invalid option, 3 cluster "
    "unreachable or request denied."
)
_SHOWN = 50  # problems

Paths = Annotated[
    list[Path] | None,
    typer.Argument(
        metavar="PATH",
        help="Files, folders or run folders; - is the standard input. Logs of pods serve too. Default: the cluster.",
        show_default=False,
    ),
]
Namespace = Annotated[
    str | None,
    typer.Option(
        "--namespace", "-n", help="Namespace of the site. Default without PATH: the context's.", show_default=False
    ),
]
Clients = Annotated[bool, typer.Option("--clients", help="Also read the clients' claim, through a temporary pod.")]
NoArchive = Annotated[
    bool,
    typer.Option("--no-archive", help="Leave out the operator's archived entries, which take a temporary pod to read."),
]
Image = Annotated[
    str | None,
    typer.Option(help="Image of that pod; any with Python serves. Default: the operator's.", show_default=False),
]


def _hashes(values: list[str] | None) -> list[str]:
    for value in values or ():
        if not re.fullmatch("[0-9a-fA-F]{64}", value):
            raise typer.BadParameter(f"{one_line(value, 80)}: expected the 64 hexadecimal digits of an entry's hash")
    return [value.lower() for value in values or ()]


def _time(text: str) -> str:
    """Return a time in the form that entries have."""
    try:
        found = datetime.fromisoformat(text)
        found = found.astimezone(UTC) if found.tzinfo else found
    except ValueError, OverflowError:
        raise typer.BadParameter(
            f"{one_line(text, 80)}: expected a time such as 2026-03-01 or 2026-03-01T08:00Z"
        ) from None
    return found.replace(tzinfo=None).isoformat(timespec="milliseconds")


JobFilter = Annotated[str | None, typer.Option(help="Only entries of the job with this name or UID.")]
StudyFilter = Annotated[
    str | None,
    typer.Option(metavar="TEXT", help="Only entries of studies whose title or ethics reference contains this text."),
]
SiteFilter = Annotated[str | None, typer.Option(help="Only entries of this site.")]
EventFilter = Annotated[list[str] | None, typer.Option(help="Only this event, such as decision. Repeatable.")]
Since = Annotated[
    str | None,
    typer.Option(parser=_time, metavar="TIME", help="Only entries from this time on, by default in UTC."),
]
Heads = Annotated[
    list[str] | None,
    typer.Option(callback=_hashes, metavar="HASH", help="Hash of an entry that must be there. Repeatable."),
]
After = Annotated[
    list[str] | None,
    typer.Option(callback=_hashes, metavar="HASH", help="Head of an archive; earlier entries may be missing."),
]


class Sources(Protocol):
    """Where a command finds logs."""

    @property
    def has_archives(self) -> bool:
        """Whether the sources include all archives of the operator's log."""

    def read(self, *, may_be_empty: bool = False) -> Logs:
        """Return the logs, or exit with an error."""


@app.command(epilog=_EXIT_CODES)
def show(
    paths: Paths = None,
    job: JobFilter = None,
    study: StudyFilter = None,
    site: SiteFilter = None,
    event: EventFilter = None,
    since: Since = None,
    output: Annotated[Output, OutputOption] = "table",
    clients: Clients = False,
    no_archive: NoArchive = False,
    image: Image = None,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Show decisions, policy changes, starts, ends, and what left the site.

    With `-o json`, print each entry whole on a line; without filters, that is an archive which `verify` accepts.
    Damaged lines and incomplete archives are reported; only `verify` looks for other missing entries.

    Example: `fedjob audit show -n hospital-a --job digits --clients`
    """
    sources = _Sources(paths or [], clients, no_archive, image, namespace, context, kubeconfig)
    run_show(sources, output, job=job, study=study, site=site, event=event, since=since)


def run_show(
    sources: Sources,
    output: Output,
    *,
    job: str | None,
    study: str | None,
    site: str | None,
    event: list[str] | None,
    since: str | None,
) -> None:
    """Carry out `audit show` at any kind of site."""
    from ...trust.audit import verification
    from ...trust.audit.chain import is_of_job
    from ...trust.audit.search import select_study
    from . import views

    logs = sources.read()
    of_study = logs.entries() if study is None else select_study(list(logs.entries()), study)
    entries = [
        entry
        for entry in of_study
        if (job is None or is_of_job(entry, job))
        and site in (None, views.site_of(entry))
        and (not event or entry.event in event)
        and entry.time >= (since or "")
    ]
    if output == "json":
        emit("".join(entry.line for entry in entries))
    elif entries:
        say(views.entries_text(entries))
    else:
        events = [entry.event for entry in logs.entries()]
        hint = f"; their events are {one_line(', '.join(sorted(set(events))), 200)}" if event else ""
        say(f"none of {len(events)} entries matches{hint}", err=True)
    incomplete = verification.find_incomplete(logs) if sources.has_archives else []
    _conclude([*logs.problems, *map(verification.describe_loss, incomplete)], logs.notes)


@app.command(epilog=_EXIT_CODES)
def verify(
    paths: Paths = None,
    head: Heads = None,
    after: After = None,
    output: Annotated[Output, OutputOption] = "table",
    clients: Clients = False,
    no_archive: NoArchive = False,
    image: Image = None,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Find edited, missing and reordered entries, and print the head of each chain.

    To detect a truncated or rewritten log, save the printed heads elsewhere, and pass them with `--head` next time.

    Example: `fedjob audit verify -n hospital-a --clients`
    """
    sources = _Sources(paths or [], clients, no_archive, image, namespace, context, kubeconfig)
    run_verify(sources, output, head=head, after=after, clients=clients, no_archive=no_archive)


def run_verify(
    sources: Sources,
    output: Output,
    *,
    head: list[str] | None,
    after: list[str] | None,
    clients: bool,
    no_archive: bool,
) -> None:
    """Carry out `audit verify` at any kind of site."""
    from ...trust.audit import verification
    from . import views

    logs = sources.read(may_be_empty=bool(head))
    found = verification.verify(logs, head or (), after or (), all_clients=clients, without_archives=no_archive)
    if output == "json":
        emit(json.dumps(views.document(found), indent=1) + "\n")
    elif found.heads:
        say(views.chains_text(found))
    _conclude(found.problems, found.notes)
    caveat = ""
    if loose := [each for each in found.heads if each.chain not in found.anchored]:
        caveat = f"; without --head, entries missing at the end go unnoticed in {len(loose)} of them"
    say(f"{plural(len(found.heads), 'chain')} intact{caveat}", err=True)


def _conclude(problems: Iterable[Finding], notes: Iterable[Finding]) -> None:
    """Print findings. Exit if there is a problem."""
    problems = list(problems)
    for line in (*(f"note: {note}" for note in notes), *problems[:_SHOWN]):
        say(one_line(str(line)), err=True)
    if problems:
        refuse(f"not intact: {plural(len(problems), 'problem')}", EXIT_BROKEN)


@dataclass(frozen=True)
class _Sources:
    """The `Sources` of `fedjob audit`. With paths, it reads a cluster only if an option asks for that."""

    paths: list[Path]
    clients: bool
    no_archive: bool
    image: str | None
    namespace: str | None
    context: str | None
    kubeconfig: Path | None

    @property
    def has_cluster(self) -> bool:
        """Whether a cluster is among the sources."""
        return bool(not self.paths or self.clients or self.namespace or self.context or self.kubeconfig)

    @property
    def has_archives(self) -> bool:
        """See `Sources.has_archives`."""
        return self.has_cluster and not self.no_archive

    def read(self, *, may_be_empty: bool = False) -> Logs:
        """See `Sources.read`."""
        from ...cluster.sites.audit_files import read_path
        from ...trust.audit.logs import Logs

        logs, places = Logs(), [str(path) for path in self.paths]
        try:
            for path in self.paths:
                read_path(logs, path)
            if self.has_cluster:
                places.append(f"namespace {self._read_cluster(logs)}")
        except FedJobError as e:
            refuse(one_line(str(e)))
        if not (logs.chains or logs.problems or may_be_empty):
            forms = "expected lines of JSON, from a claim, a pod's log or `fedjob audit show -o json`"
            refuse(
                f"no audit entries in {', '.join(places)}; {forms if self.paths else 'name the site with -n'}",
                EXIT_USAGE,
            )
        return logs

    def _read_cluster(self, logs: Logs) -> str:
        """Add the logs in a namespace, and return its name."""
        from ...cluster.sites import audit_logs as cluster

        ask = partial(from_cluster, self.kubeconfig, self.context, self.namespace)
        needed = needs.audit_log(clients=self.clients)
        namespace = ask(partial(cluster.read_operator, logs), "", needs=needed)
        if not self.no_archive and (claims := cluster.claims_with_archives(logs)):
            say(f"reading the archive on the claim {', '.join(sorted(claims))}; --no-archive leaves it out", err=True)
            ask(partial(cluster.read_archives, logs, image=self.image), "", needs=needs.site_claim())
        if self.clients:
            ask(partial(cluster.read_clients, logs, image=self.image), "", needs=needed)
        logs.notes += cluster.notes(logs, clients_read=self.clients, archives_read=not self.no_archive)
        return namespace
