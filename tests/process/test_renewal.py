"""Short-lived certificates: renewed during a job, with a new CA during uploads, or not renewed."""

from __future__ import annotations

import asyncio
import contextlib
import random
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import pytest

from fedjob.api import config
from fedjob.base.text.last_error import last_error
from fedjob.errors import ServerLost
from fedjob.local.child import SERVER
from fedjob.local.run import Run
from fedjob.transport.objects.tensor_file import file_digest
from fedjob.trust.security import certificates
from harness.chaos.proxy import Line
from harness.patience import scale
from harness.volumes import mount

if TYPE_CHECKING:
    from conftest import Hosted, Job, Started

SITES = ("a", "b")
ROUNDS = 4
SEED = 20311
LIFE = timedelta(seconds=25)  # of first certificates that a job must outlive
HOUR = timedelta(hours=1)
SLOWLY = 2e6  # bytes per second: an upload lasts until the test lets it finish

# The state depends on round and site alone. A site trains for as long as the file hold-SITE-ROUND exists.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob

SIZE = 8_000_000
fedjob.init({"w": np.zeros(SIZE, np.float32)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    number = model.current_round
    with open("trainings", "a") as f:
        f.write(f"{number} {site}\\n")
    while Path(f"hold-{site}-{number}").exists():
        time.sleep(0.005)
    noise = np.random.default_rng([number, ord(site)]).standard_normal(SIZE, np.float32)
    fedjob.log("seen", number)
    fedjob.send(fedjob.FLModel(params={"w": np.float32(0.9) * model.params["w"] + noise}))
"""


@contextlib.contextmanager
def lines(port: int, loop: asyncio.AbstractEventLoop) -> Iterator[dict[str, Line]]:
    """A proxy between each site and the server; all run on a thread with this event loop."""
    found = {site: Line(lambda: ("127.0.0.1", port)) for site in SITES}
    ready, over = threading.Event(), asyncio.Event()

    async def carry() -> None:
        async with contextlib.AsyncExitStack() as stack:
            for line in found.values():
                await stack.enter_async_context(line.listening())
            ready.set()
            await over.wait()

    thread = threading.Thread(target=loop.run_until_complete, args=(carry(),))
    thread.start()
    assert ready.wait(10)
    try:
        yield found
    finally:
        loop.call_soon_threadsafe(over.set)
        thread.join(10)


@dataclass
class Federation:
    """A server and scripts as processes, whose certificates the test renews as the kubelet would."""

    run: Run
    authority: certificates.Authority
    lines: dict[str, Line] = field(default_factory=dict)
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.new_event_loop)
    scripts: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)

    def renew(self, signs: certificates.Authority, *trusts: certificates.Authority, life: timedelta = HOUR) -> None:
        """Issue new certificates for all, the server first."""
        now, bundle = datetime.now(UTC), b"".join(map(_pem, trusts))
        for name in (SERVER, *SITES):
            role = signs.server() if name == SERVER else signs.site(name)
            addresses = {"dns_names": ["localhost"]} if name == SERVER else {}
            made = certificates.issue(signs, role, now=now, lifetime=life, **addresses)
            mount(replace(made, ca_pem=bundle), self.run.keys / name)

    def start(self, site: str) -> None:
        """Start a site's script, behind its proxy."""
        path = self.run.keys / f"{site}.json"
        settings = config.read_site(str(path))
        config.write(path, settings.model_copy(update={"server": f"127.0.0.1:{self.lines[site].port}"}))
        process = self.run.processes[site]
        with (self.run.folder / "logs" / f"{site}.log").open("ab") as log:
            self.scripts[site] = subprocess.Popen(
                process.command, cwd=process.directory, env=process.environment, stdout=log, stderr=log
            )

    def kill(self, site: str) -> None:
        """Send SIGKILL to a site's script."""
        self.scripts[site].kill()
        self.scripts[site].wait()

    def cut(self, site: str) -> None:
        """Reset all connections of a site."""
        self.loop.call_soon_threadsafe(self.lines[site].cut, "RST")


def _pem(authority: certificates.Authority) -> bytes:
    return certificates.issue(authority, authority.site("x"), now=datetime.now(UTC), lifetime=HOUR).ca_pem


def _authority(run: Run) -> certificates.Authority:
    return certificates.create_authority(run.uid, now=datetime.now(UTC), lifetime=HOUR)


@pytest.fixture
def federate(host: Callable[..., Hosted]) -> Iterator[Callable[..., tuple[Hosted, Federation]]]:
    """Start a job whose certificates the test controls."""
    with contextlib.ExitStack() as stack:

        def start(life: timedelta = HOUR, held: tuple[str, ...] = (), **spec: Any) -> tuple[Hosted, Federation]:
            made: list[Federation] = []

            def prepare(run: Run) -> None:
                for name in held:
                    (run.source / name).touch()
                made.append(Federation(run, _authority(run)))
                made[0].renew(made[0].authority, made[0].authority, life=life)

            hosted = host(SITES, prepare=prepare, script=SCRIPT, **spec)
            federation = made[0]
            federation.lines = stack.enter_context(lines(hosted.run.port, federation.loop))
            stack.callback(lambda: [federation.kill(site) for site in federation.scripts])
            for site in SITES:
                federation.start(site)
            return hosted, federation

        yield start


@pytest.fixture(scope="module")
def undisturbed(shared_job: Callable[..., Job]) -> Started:
    return shared_job(SCRIPT, SITES, workflow={"rounds": ROUNDS, "quorum": 2}).run()


@pytest.mark.nightly
def test_certificates_and_authority_are_renewed_while_answers_are_on_their_way(
    federate: Callable[..., tuple[Hosted, Federation]], undisturbed: Started, until: Callable[..., Any]
) -> None:
    began = datetime.now(UTC)
    held = tuple(f"hold-a-{number}" for number in range(1, ROUNDS))
    run, us = federate(life=LIFE, held=held, workflow={"rounds": ROUNDS, "quorum": 2})
    old, new = us.authority, _authority(us.run)
    steps = {1: (old, old, new), 2: (new, new, old)}  # the round: which CA signs, which ones are trusted
    for number, (signs, *trusts) in steps.items():
        until(lambda n=number: _have_downloaded(run, n))
        us.lines["a"].rate = SLOWLY
        (run.job / f"hold-a-{number}").unlink()
        until(lambda: _is_sending(run))
        before = {site: line.made for site, line in us.lines.items()}
        us.renew(signs, *trusts)
        until(lambda b=before: all(line.made > b[site] for site, line in us.lines.items()))
        until(lambda: _is_sending(run))  # on the new connection; the upload continues on the old one
        us.lines["a"].rate = float("inf")
    until(lambda: _have_downloaded(run, ROUNDS - 1))
    before = {site: line.made for site, line in us.lines.items()}
    us.renew(new, new)
    until(lambda: all(line.made > before[site] for site, line in us.lines.items()))
    until(lambda: datetime.now(UTC) > began + LIFE)  # a process that still used its first certificate would be refused
    (run.job / held[-1]).unlink()
    assert run.wait() == 0, run.story()
    assert [script.wait(scale(30)) for script in us.scripts.values()] == [0, 0]
    assert [r.model_digest for r in run.history] == [r.model_digest for r in undisturbed.history]
    assert file_digest(run.folder / "model.safetensors") == undisturbed.history[-1].model_digest
    assert Counter(run.job.lines("trainings")) == {f"{n} {site}": 1 for n in range(ROUNDS) for site in SITES}
    assert all(line.made <= 8 for line in us.lines.values()), "two connections for each certificate: one for downloads"
    logged = [line for line in (run.folder / "metrics.jsonl").read_text().splitlines() if '"seen"' in line]
    assert len(logged) == ROUNDS * len(SITES)
    for word in ("WARNING", "ERROR", "lost"):
        assert word not in run.log("server"), run.story()
    for site in SITES:
        assert "interrupted" not in run.log(site)


@pytest.mark.nightly
def test_certificates_and_authority_are_renewed_between_kills_and_cuts(
    federate: Callable[..., tuple[Hosted, Federation]], undisturbed: Started, until: Callable[..., Any]
) -> None:
    print(f"seed {SEED}")  # noqa: T201 - shown when the test fails
    chance = random.Random(SEED)
    strikes = ["the server dies", "a script dies", "a line is cut"]
    chance.shuffle(strikes)
    run, us = federate(held=tuple(f"hold-a-{n}" for n in range(1, ROUNDS)), workflow={"rounds": ROUNDS, "quorum": 2})
    old, new = us.authority, _authority(us.run)
    steps = [(old, old, new), (new, new, old), (new, new)]  # which CA signs, which ones are trusted
    for number, (strike, (signs, *trusts)) in enumerate(zip(strikes, steps, strict=True), start=1):
        until(lambda n=number: f"{n} a" in run.job.lines("trainings"))
        us.renew(signs, *trusts)
        time.sleep(chance.uniform(0.0, 3.0))  # without waiting: the fault should hit whatever happens at that moment
        if strike == "the server dies":
            run.popen.kill()
            run.serve_again()
        elif strike == "a script dies":
            us.kill("a")
            us.start("a")
            until(lambda n=number: run.job.lines("trainings").count(f"{n} a") == 2)
        else:
            us.lines["a"].rate = SLOWLY
            (run.job / f"hold-a-{number}").unlink()
            until(lambda: _is_sending(run))
            us.cut("a")
            us.lines["a"].rate = float("inf")
        (run.job / f"hold-a-{number}").unlink(missing_ok=True)
    assert run.wait() == 0, run.story()
    assert [script.wait(scale(30)) for script in us.scripts.values()] == [0, 0]
    assert [r.model_digest for r in run.history] == [r.model_digest for r in undisturbed.history]
    again = {place for place, times in Counter(run.job.lines("trainings")).items() if times > 1}
    assert again == {f"{1 + strikes.index('a script dies')} a"}, "only a script that died while it trained begins again"


def _have_downloaded(run: Hosted, number: int) -> bool:
    """Return whether all sites have the model of a round, so that only a renewal makes a further connection."""
    return all(f"{number} {site}" in run.job.lines("trainings") for site in SITES)


def _is_sending(run: Started) -> bool:
    site = run.site("a")
    return bool(site.get("state") == "Uploading" and 0 < site["doneBytes"] < site["totalBytes"])


@pytest.mark.nightly
def test_a_certificate_that_is_not_renewed_ends_in_an_error_that_names_it(
    federate: Callable[..., tuple[Hosted, Federation]], until: Callable[..., Any]
) -> None:
    held = ("hold-a-0", "hold-b-0")
    run, us = federate(
        life=timedelta(seconds=scale(12)),
        held=held,
        workflow={"rounds": 2, "quorum": 2, "roundTimeoutSeconds": scale(12) + 10 + scale(3)},
        failurePolicy={"serverLostSeconds": scale(3), "onQuorumLost": "Fail"},
    )
    until(lambda: len(run.job.lines("trainings")) == 2)
    until(lambda: "CertificateExpired" in [c["type"] for c in run.status.get("conditions", ())])
    (condition,) = run.status["conditions"]
    assert "the server's certificate, " in condition["message"]
    assert "tls.crt, expired at " in condition["message"]
    until(lambda: "call aborted: the certificate of spiffe://" in run.log("server"))
    for name in held:
        (run.job / name).unlink()
    codes = [script.wait(scale(30)) for script in us.scripts.values()]
    assert codes == [ServerLost.exit_code] * 2, run.story()
    for site in SITES:
        last = last_error(run.log(site))
        assert "serverLostSeconds" in last
        assert "certificate" in last
        assert "expired" in last
    assert run.wait(60) == 1
    assert run.status["reason"] == "QuorumNotMet", "the round's own deadline, not a hang"


def test_a_wait_for_the_server_is_not_the_cause_of_an_exit() -> None:
    waited = "no connection to 127.0.0.1:48345: UNAVAILABLE: Connection refused; retrying\n"
    assert last_error(waited) == ""
    assert last_error(f"no data\n{waited}") == "no data"
