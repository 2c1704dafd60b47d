"""The output and the exit code of `fedjob submit`."""

from __future__ import annotations

from collections.abc import Sequence

from ...api.v1alpha1.reasons import REMOVED
from ...base.program import program
from ...base.screen import console
from ...base.terminal import say
from ...base.text.formatting import names_text
from ...cluster.client import Connection
from ...cluster.control.check import ANSWER_SECONDS, has_answers, silent_sites
from ...cluster.control.manifest import code_text
from ...cluster.control.submission import Submission, check, check_names, submit, submit_series
from ...cluster.errors import EXIT_TIMEOUT
from ...cluster.jobs import Raw, condition, find, has_failed, has_global_model, publishes, verdict
from ...cluster.status.next_steps import call
from ...cluster.status.operator_health import neglect
from ...cluster.status.views import render
from .status import until_the_end


async def submit_one(cluster: Connection, submission: Submission, *, resume: bool, watch: bool) -> int:
    """Submit a job and print the next commands. Return 1 if it is watched and fails, else 0."""
    job = await submit(cluster, submission, resume=resume, looks=not watch)
    if not resume:
        say(f"code   {code_text(submission.document)}")
        say(f"watch  {call('status', job)} --watch")
        say(f"logs   {call('logs', job)} -f")
        if publishes(job):
            say(f"{'model ' if has_global_model(job) else 'result'} {call('download', job)}")
        else:
            say(f"report {call('report', job)}")
    return await until_the_end(cluster, job, watch=True) if watch else 0


async def submit_all(cluster: Connection, submissions: Sequence[Submission], *, resume: bool, watch: bool) -> int:
    """Submit a series and print the next commands. Return 1 if a job has failed, else 0."""
    jobs = await submit_series(cluster, submissions, resume=resume)
    if not resume:
        say(f"code   {code_text(submissions[0].document)}")
    study = submissions[0].source.job.spec.study
    earlier_steps = study.steps[:-1] if study and study.steps else ()
    failed = []
    for job in jobs:
        is_watched = watch and verdict(job) is None
        if has_failed(job) or (is_watched and await _watch(cluster, job) != 0):
            failed.append(job["metadata"]["name"])
        if failed and failed[-1] in earlier_steps:  # the later jobs wait for it
            break

    namespace = jobs[0]["metadata"]["namespace"]
    say(f"watch  {program()} get -n {namespace}")
    for names in (*earlier_steps, " ".join(each.name for each in submissions[len(earlier_steps) :])):
        say(f"report {program()} report {names} -n {namespace}")
    if failed:
        say(f"failed: {names_text(failed)}; to continue these, repeat the command with --resume", err=True)
    return 1 if failed else 0


async def _watch(cluster: Connection, submitted: Raw) -> int:
    """Watch a job from its present state, as the earlier jobs of its series may have taken hours."""
    cluster.namespace = submitted["metadata"]["namespace"]
    return await until_the_end(cluster, await find(cluster, submitted["metadata"]["name"]), watch=True)


async def check_all(cluster: Connection, submissions: Sequence[Submission], *, is_series: bool) -> int:
    """Ask the sites about each job. Return 0 if all accept, 1 if one does not, and 4 if one has not answered."""
    if is_series:
        check_names(submissions)
    codes = [await _print_answers(cluster, await check(cluster, each)) for each in submissions]
    return next(filter(None, codes), 0)


async def _print_answers(cluster: Connection, job: Raw) -> int:
    """Print the outcome and the next command. Return the exit code."""
    console().print(render(job))
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    if not has_answers(job):
        missing = names_text(silent_sites(job))
        say(await neglect(cluster, job) or f"no answer after {ANSWER_SECONDS:g} s from: {missing}", err=True)
        return EXIT_TIMEOUT
    accepted = condition(job, "Accepted").get("status") == "True"
    open_sites = [site for site in job["status"].get("sites") or () if site["state"] not in ("Accepted", REMOVED)]
    if not accepted or any(site.get("reason") != "NeedsApproval" for site in open_sites):
        say(f"{name} would not run as it is; change it and check again", err=True)
        return 1
    start = f"start it with: {program()} resume {name} -n {namespace}"
    if open_sites:
        waiting = names_text([site["name"] for site in open_sites])
        say(f"{name} needs no change, but waits for approval at: {waiting}; {start}", err=True)
        return 1
    say(f"every site accepts {name}; {start}")
    return 0
