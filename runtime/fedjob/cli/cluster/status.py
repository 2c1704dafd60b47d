"""`fedjob status`: the job now, or until it ends."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime

from rich.console import Console
from rich.live import Live

from ...base.screen import Harmless, console
from ...base.terminal import say
from ...base.text.sanitize import one_line
from ...cluster.client import Connection
from ...cluster.errors import ClusterError
from ...cluster.jobs import Raw, changes, find, verdict
from ...cluster.objects import print_objects
from ...cluster.status import next_steps
from ...cluster.status.operator_health import neglect
from ...cluster.status.views import line, lines, render
from ..options import Output
from .runner import EXIT_TIMEOUT

_NEGLECT_SECONDS = 10.0  # between two checks for an active operator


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
    code = await until_the_end(cluster, job, console(stderr=output == "json"), watch=watch, seconds=seconds)
    if output == "json":
        print_objects(await find(cluster, name), output)
    return code


async def until_the_end(cluster: Connection, job: Raw, screen: Console, *, watch: bool, seconds: float | None) -> int:
    """Wait for the job to end. watch: show its progress.

    Returns the exit code: 0 if the job completed, 1 if it failed, 4 if `seconds` have passed.
    """
    latest = job

    async def follow(tell: Callable[[Raw], None]) -> int:
        nonlocal latest
        async for latest in changes(cluster, job):
            tell(latest)
            if (end := verdict(latest)) is not None:
                is_on_screen = watch and screen.is_terminal and not end[0]
                outcome = "Failed" if is_on_screen else one_line(end[1])
                say(f"{latest['metadata']['name']}: {outcome}", err=True)
                for step in next_steps.lines(latest):
                    say(step, err=True)
                return 0 if end[0] else 1
        raise ClusterError(f"{job['metadata']['name']} was deleted")

    async def mind() -> None:
        """Print one line whenever the operator becomes inactive, until cancelled."""
        told = ""
        while True:
            text = await neglect(cluster, latest)
            if text and not told:
                say(text, err=True)
            told = text
            await asyncio.sleep(_NEGLECT_SECONDS)

    view, tell = _view(screen, watch)
    minding = asyncio.create_task(mind())
    try:
        with view:
            async with asyncio.timeout(seconds):
                return await follow(tell)
    except TimeoutError:
        say(f"{job['metadata']['name']} has not ended after {seconds:g} s: {line(latest)}", err=True)
        return EXIT_TIMEOUT
    finally:
        minding.cancel()


def _view(screen: Console, watch: bool) -> tuple[AbstractContextManager[object], Callable[[Raw], None]]:
    """Return how to show progress: a live view in a terminal, a line per change elsewhere."""
    if not watch:
        return nullcontext(), lambda _: None
    if screen.is_terminal:
        live = Live(console=screen, auto_refresh=False, vertical_overflow="visible")
        return live, lambda job: live.update(Harmless(render(job)), refresh=True)
    shown: list[Raw] = []

    def tell(job: Raw) -> None:
        for text in lines(shown[-1] if shown else None, job):
            moment = f"{datetime.now(UTC).astimezone():%H:%M:%S}"
            screen.print(f"{moment}  {text}", markup=False, highlight=False, soft_wrap=True)
        shown[:] = [job]

    return nullcontext(), tell
