"""`fedjob approvals`: the list of a site's jobs, and the page of one."""

from __future__ import annotations

import json
import os
import sys
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

from ...base.terminal import emit, say
from ...base.text.formatting import names_text, plural
from ...cluster.errors import ClusterError
from ...cluster.sites import records
from ...cluster.sites.site import Place, Site, find_job
from ...trust.approvals import answers, sent
from ...trust.approvals.history import History, Record, add_studies
from ...trust.approvals.proposal import ID_PREFIX, Terms, describe_all, group_by_study
from ...trust.approvals.register import Register
from ...trust.approvals.review import Review, Summary, review, summarize
from ...trust.approvals.sent import Sent
from ...trust.approvals.state import NEEDS_APPROVAL
from ...trust.approvals.stored import StoredJob, StoredPolicy, UnreadableError, is_named
from ..cluster.runner import refuse
from ..options import Output
from .list_text import describe_decision, render_history, render_list, render_studies, to_document
from .page import Page
from .review_text import render_review
from .sent_text import add_sent
from .study_text import add_terms

_USUAL_COLUMNS: Final = 80
_FEWEST_COLUMNS: Final = 40
_MOST_COLUMNS: Final = 120


@dataclass
class _Listing:
    """The jobs of a site.

    where: see `Site.where`. unreadable: why, by the name of the SiteJob. hidden: the number of jobs that do not wait. remote_sites: those in
    other clusters, for which the namespace has the hub's copies. studies: the approvals to list. groups: see `group_by_study`.
    withdrawn: the groups with a job whose approval was withdrawn.
    """

    where: str
    now: datetime
    policy: StoredPolicy
    summaries: list[Summary] = field(default_factory=list)
    unreadable: dict[str, str] = field(default_factory=dict)
    hidden: int = 0
    remote_sites: set[str] = field(default_factory=set)
    studies: list[Terms] = field(default_factory=list)
    groups: dict[str, list[StoredJob]] = field(default_factory=dict)
    withdrawn: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class _Study:
    """An approval. running: the jobs that may still run although it has ended. outage: see `StoredPolicy`."""

    terms: Terms
    sent: Sent
    running: list[str]
    outage: str | None


def show_list(place: Place, output: Output, *, everything: bool) -> None:
    """Print the jobs that wait at a site, the oldest first. everything: the others too."""
    listing = place.run(partial(_read_listing, everything=everything))
    summaries = sorted(listing.summaries, key=lambda each: (each.created, each.site_job))
    if output == "json":
        studies = {"studies": [to_document(each) for each in listing.studies]} if listing.studies else {}
        print_json({"jobs": [to_document(each) for each in summaries], "unreadable": listing.unreadable, **studies})
    elif summaries or listing.studies:
        followers = {job.name for _, *others in listing.groups.values() for job in others}
        rows = [each for each in summaries if each.site_job not in followers]
        tables = (
            [render_list(rows, listing.now, listing.groups, listing.withdrawn, listing.policy.spec)] if rows else []
        )
        tables += [render_studies(listing.studies)] if listing.studies else []
        say("\n\n".join(tables))
    _print_notes(listing, place, everything=everything)
    if summaries and output != "json":
        say(f"\nreview a job with: {place.write_command('approvals', 'JOB')}", err=True)


async def _read_listing(site: Site, *, everything: bool) -> _Listing:
    policy = await site.get_policy()
    listing = _Listing(site.where, site.read_time(), policy)
    register = await site.read_studies()
    scoped = []
    async for job in site.list_jobs():
        if job.has_scope and not everything:
            scoped.append(job)
        if job.is_remote:
            listing.remote_sites.add(job.site)
        else:
            _add_job(listing, job, register, everything=everything)
    if not (listing.summaries or listing.unreadable or listing.hidden):
        await site.require_site(policy)
    studies = describe_all(register.approvals, register, policy.spec, listing.now)
    listing.studies = [each for each in studies if everything or each.state == "Approved"]
    listing.groups = group_by_study(scoped, policy.spec, register, listing.now)
    listing.withdrawn = {name for name, jobs in listing.groups.items() if any(map(register.is_withdrawn, jobs))}
    return listing


def _add_job(listing: _Listing, job: StoredJob, register: Register, *, everything: bool) -> None:
    is_settled = job.has_ended or (job.is_judged and job.condition("Accepted").get("reason") != NEEDS_APPROVAL)
    must_stop = job.is_stopping or register.must_stop(job, listing.now)
    if is_settled and not (everything or must_stop):
        listing.hidden += 1
        return
    try:
        summary = summarize(job, listing.policy, listing.now, register)
    except UnreadableError as e:
        listing.unreadable[job.name] = str(e)
        return
    if everything or summary.state.is_waiting or summary.state.must_stop:
        listing.summaries.append(summary)
    else:
        listing.hidden += 1


def _print_notes(listing: _Listing, place: Place, *, everything: bool) -> None:
    """Say what the list lacks, on stderr."""
    notes = [f"cannot read the SiteJob {name}: {why}" for name, why in listing.unreadable.items()]
    if not (listing.summaries or listing.unreadable):
        notes.append(f"no job {'is assigned' if everything else 'waits for approval'} {listing.where}")
    if listing.hidden:
        others = plural(listing.hidden, "other job")
        notes.append(f"to include {others}, use: {place.write_command('approvals', '--all')}")
    if everything:
        notes.append(f"for jobs that the hub has deleted, use: {place.write_command('approvals', '--history')}")
    if listing.policy.outage:
        notes.append(f"warning: this list may be out of date: {listing.policy.outage}")
    if listing.policy.why_unknown:
        notes.append(f"the site's policy is unknown: {listing.policy.why_unknown}")
    elif listing.policy.spec is None:
        notes.append(f"there is no SitePolicy {listing.where}, so no job can run or be approved")
    if listing.remote_sites:
        notes.append(f"sites in other clusters decide there: {names_text(sorted(listing.remote_sites))}")
    for note in notes:
        say(note, err=True)


def show_job(place: Place, name: str, output: Output, *, is_full: bool) -> None:
    """Print one job, and the commands that decide on exactly this version."""
    if name.startswith(ID_PREFIX) and (study := place.run(partial(_read_study, name=name))):
        _show_study(place, study, output)
        return
    record, found, has_sent = place.run(partial(_read_job_or_record, name=name))
    if output == "json":
        document = to_document(found) | {"sent": has_sent and to_document(has_sent)}
        print_json(document | ({"record": record.model_dump(mode="json")} if record else {}))
        return
    print_review(found, is_full=is_full, err=False)
    if has_sent is not None:
        _print_sent(place, has_sent, "--job", found.job.partition("/")[2])
    if record is not None:
        say(f"\nThis is the site's record of {record.time:%Y-%m-%d %H:%M} UTC, under the policy of that time.")
        say(describe_decision(record))
        return
    decided_on = (found.job, "--digest", found.digest)
    commands = []
    if answers.can_approve(found.state):
        lifting = ["--lift-denial"] if found.state.is_denied or found.state.is_withdrawn else []
        commands.append(f"To approve: {place.write_command('approve', *decided_on, *lifting)}")
    if answers.can_deny(found.state):
        commands.append(f"To deny:    {place.write_command('deny', *decided_on)} --reason TEXT")
    if found.study_approval is not None:
        commands = ["Only this job:", *commands, ""] if commands else []
        commands += _list_study_commands(place, found.job, found.study_approval)
    if found.last_study and (found.study_approval is None or found.proposal):
        commands.append(f"For its study's last approval: {place.write_command('approvals', found.last_study)}")
    if commands:
        say("\n".join(["", *commands]))


def find_study(place: Place, name: str) -> Terms | None:
    """Return the study approval with this ID. A job that is named like one stays addressable as NAMESPACE/NAME."""

    async def read(site: Site) -> Terms | None:
        register = await site.read_studies()
        approvals = [each for each in register.approvals if each.id == name]
        return next(iter(describe_all(approvals, register, (await site.get_policy()).spec, site.read_time())), None)

    return place.run(read) if name.startswith(ID_PREFIX) else None


async def _read_study(site: Site, *, name: str) -> _Study | None:
    register = await site.read_studies()
    approval = await records.find_study(site, register, name)
    if approval is None:
        return None
    policy = await site.get_policy()
    now = site.read_time()
    described = describe_all([approval], register, policy.spec, now)
    if not described:
        return None
    jobs = approval.select_jobs([job async for job in site.list_jobs()])
    running = [job.job for job in register.list_stopping(jobs, now)]
    has_sent = sent.sum_for_study(await records.read_logs(site), approval, jobs, now)
    return _Study(described[0], has_sent, running, policy.outage)


def _show_study(place: Place, study: _Study, output: Output) -> None:
    terms = study.terms
    if output == "json":
        print_json(to_document(terms) | {"sent": to_document(study.sent), "mayStillRun": study.running})
    else:
        print_terms(terms, err=False)
        _print_sent(place, study.sent, "--study", terms.id)
        say("\n".join(["", *_list_study_commands(place, terms.id, terms)]))
    if study.running:
        say(_warn_of_running(study.running), err=True)
    if study.outage:
        say(f"warning: this may be out of date: {study.outage}", err=True)


def _print_sent(place: Place, has_sent: Sent, *selection: str) -> None:
    """Print what has left the site. selection: the options with which `audit show` lists it."""
    page = Page(_measure_columns(), is_full=True)
    add_sent(page, has_sent)
    clients = ["--clients"] if has_sent.total is None else []
    command = place.write_command("audit", "show", *selection, *clients)
    say("\n".join(["", *page.lines, "", f"For each transfer: {command}"]))


def _list_study_commands(place: Place, job: str, terms: Terms) -> list[str]:
    if terms.digest is not None:
        return [
            f"To approve the study: {place.write_command('approve', job, '--digest', terms.digest)}",
            f"To deny its jobs:     {place.write_command('deny', job, '--digest', terms.digest)} --reason TEXT",
        ]
    withdrawal = f"To withdraw the study's approval: {place.write_command('deny', terms.id)} --reason TEXT"
    return [withdrawal] if terms.state == "Approved" else []


def print_terms(terms: Terms, *, err: bool) -> None:
    """Print the approval of a study. err: to stderr."""
    page = Page(_measure_columns(), is_full=True)
    add_terms(page, terms)
    say("\n".join(page.lines), err=err)


async def _read_job_or_record(site: Site, *, name: str) -> tuple[Record | None, Review, Sent | None]:
    """Return the description of a job at the site, or else of the last record with this name, and what it has sent."""
    is_present = any([is_named(job, name) async for job in site.list_jobs()])
    for record in () if is_present else (await site.read_history()).records:
        if record.study is None and name in (record.name, record.site_job, record.job, record.job.partition("/")[2]):
            try:
                found = await records.review_record(site, record)
            except UnreadableError as e:
                raise ClusterError(str(e)) from None
            return record, found, sent.sum_for_record(await records.read_logs(site), record)
    job, found = await read_review(site, name=name)
    if not job.has_started:
        return None, found, None
    logs = await records.read_logs(site)
    return None, found, sent.sum_for_job(logs, job, await site.read_studies(), site.read_time())


def show_history(place: Place, search: str, output: Output) -> None:
    """Print the site's decisions that contain a text, the newest first."""
    history, notes = place.run(partial(_read_decisions, search=search))
    found = [each for each in history.records if each.matches(search)]
    if output == "json":
        of_jobs = [each.model_dump(mode="json") for each in found if not each.study]
        of_studies = [each.model_dump(mode="json") for each in found if each.study]
        print_json({"records": of_jobs, "studies": of_studies, "gaps": history.gaps})
    elif found:
        say(render_history(found))
        say(f"\nshow one with: {place.write_command('approvals', 'RECORD', '--full')}", err=True)
    else:
        say("no decision matches" if search else "the site has not decided on any job", err=True)
    for note in (*notes, *history.gaps):
        say(note, err=True)


async def _read_decisions(site: Site, *, search: str) -> tuple[History, list[str]]:
    """Return the site's decisions, and notes on the matching jobs whose state no record tells."""
    register = await site.read_studies()
    history = add_studies(await _read_history(site), register, site.read_time())
    jobs = [job async for job in site.list_jobs() if job.mentions(search)]
    notes = []
    if waiting := [job.job for job in jobs if job.is_undecided]:
        notes.append(f"these jobs wait for a decision: {names_text(waiting)}")
    if running := register.list_stopping(jobs, site.read_time()):
        notes.append(_warn_of_running([job.job for job in running]))
    return history, notes


def _warn_of_running(jobs: list[str]) -> str:
    return f"warning: these jobs are no longer allowed, but may still run: {names_text(jobs)}"


async def _read_history(site: Site) -> History:
    history = await site.read_history()
    if not history.records:
        if history.gaps:
            raise ClusterError(history.gaps[0])
        await site.require_site(await site.get_policy())
    return history


def archive_history(place: Place, folder: Path) -> None:
    """Make room in the site's history, and print how much."""

    async def archive(site: Site) -> int:
        return await records.archive(site, await _read_history(site), folder)

    try:
        count = place.run(archive)
    except OSError as e:
        refuse(f"--archive: cannot write to {folder}: {e.strerror}")
    say(f"moved {plural(count, 'record')} to {folder}")


async def read_review(site: Site, *, name: str) -> tuple[StoredJob, Review]:
    """Return the SiteJob with this name, and its description. Raises ClusterError."""
    job = await find_job(site, name)
    policy = await site.get_policy()
    others = [
        each
        async for each in site.list_jobs()
        if "budget" in each.status or "approval" in each.raw["spec"] or each.has_scope
    ]
    register = await site.read_studies() if job.study_title else None
    try:
        return job, review(job, policy, site.read_time(), others, await records.read_earlier(site, job), register)
    except UnreadableError as e:
        raise ClusterError(f"cannot read the SiteJob {job.name}: {e}") from None


def print_review(found: Review, *, is_full: bool, err: bool) -> None:
    """Print the page of a job. err: to stderr."""
    say(render_review(found, _measure_columns(), is_full=is_full), err=err)


def _measure_columns() -> int:
    """Return the width of the terminal, also if the output reaches it through a pager."""
    for stream in (sys.stdout, sys.stderr):
        if stream.isatty():
            columns = os.get_terminal_size(stream.fileno()).columns or _USUAL_COLUMNS
            return min(max(columns, _FEWEST_COLUMNS), _MOST_COLUMNS)
    return _USUAL_COLUMNS


def print_json(document: dict[str, Any]) -> None:
    """Print a document. All but printable ASCII is escaped, so that it is safe on a terminal."""
    emit(json.dumps(document, indent=2) + "\n")
