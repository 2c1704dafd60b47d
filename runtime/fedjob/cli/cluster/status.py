"""`fedjob status`: the job now, or until it ends."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout

from rich.console import Console
from rich.live import Live

from ...base.screen import Harmless, console
from ...base.terminal import say
from ...base.text.sanitize import one_line
from ...cluster.client import Connection
from ...cluster.errors import WaitTimeout
from ...cluster.events import Event, JobStatus, listening
from ...cluster.jobs import Raw, find, verdict
from ...cluster.printer import Printer
from ...cluster.status import next_steps
from ...cluster.status.job_view import describe_resets
from ...cluster.status.operator_health import neglect
from ...cluster.status.views import render
from ...cluster.status.waiting import await_end
from ..options import Output
from .formats import print_objects


async def show(cluster: Connection, name: str, output: Output) -> int:
    """Print the current job."""
    job = await find(cluster, name)
    if output == "json":
        print_objects(job, output)
    else:
        console().print(render(job))
        if steps := next_steps.lines(job):
            say("\n".join(["", *steps]))
    if text := await neglect(cluster, job):
        say(f"\n{text}", err=output == "json")
    return 0


async def wait_and_show(cluster: Connection, name: str, output: Output, *, watch: bool, seconds: float | None) -> int:
    """Wait for the job to end, then print it if the output is JSON. Returns the exit code of `until_the_end`."""
    job = await find(cluster, name)
    with redirect_stdout(sys.stderr if output == "json" else sys.stdout):
        code = await until_the_end(cluster, job, watch=watch, seconds=seconds)
    if output == "json":
        print_objects(await find(cluster, name), output)
    return code


async def until_the_end(cluster: Connection, job: Raw, *, watch: bool, seconds: float | None = None) -> int:
    """Wait for the job to end. watch: show its progress.

    Returns the exit code: 0 if the job completed, 1 if it failed, 4 if `seconds` have passed.
    """
    screen = console(file=sys.stdout)
    try:
        with _showing(screen, watch=watch):
            job = await await_end(cluster, job, seconds)
    except WaitTimeout as e:
        say(e, err=True)
        return e.exit_code
    is_complete, outcome = verdict(job) or (False, "")
    for line in () if watch else describe_resets(job):
        say(line, err=True)
    is_on_screen = watch and screen.is_terminal and not is_complete
    say(f"{job['metadata']['name']}: {'Failed' if is_on_screen else one_line(outcome)}", err=True)
    for step in next_steps.lines(job):
        say(step, err=True)
    return 0 if is_complete else 1


@contextmanager
def _showing(screen: Console, *, watch: bool) -> Iterator[None]:
    """Show a watched job: as a live view in a terminal, and as a line per change elsewhere."""
    printer = Printer()
    is_live = watch and screen.is_terminal
    live = Live(console=screen, auto_refresh=False, vertical_overflow="visible")

    def show_event(event: Event) -> None:
        if not isinstance(event, JobStatus):
            printer(event)
        elif is_live:
            live.update(Harmless(render(event.resource)), refresh=True)
        elif watch:
            printer(event)

    with live if is_live else nullcontext(), listening(show_event):
        yield
