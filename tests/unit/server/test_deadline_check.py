"""A job says early that it cannot meet its author's deadline, and only then."""

from collections import Counter
from contextlib import closing
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from fedjob import JobFailed, testing
from fedjob.api import Exchange, FedAvg
from fedjob.local.simulation.network import Network
from fedjob.local.simulation.script import answering, run_script
from fedjob.local.simulation.site import Site
from fedjob.server import round_history, round_loop
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.state.warnings import WARNINGS_FILE, Warnings
from fedjob.testing import Faults
from harness.quadratics import START, sites


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Continue a job of ten rounds that take 100 s each, under a deadline; return its warnings."""

    def under(deadline):
        create = Coordinator.__init__

        def with_deadline(self, names, required, limits, *more, **options):
            create(self, names, required, replace(limits, active_seconds=deadline), *more, **options)

        config = testing._server_config(tmp_path, FedAvg(rounds=10), START, ["s0"], (), Exchange())
        with monkeypatch.context() as patch, closing(Network(Faults(slow={"s0": 100.0}))) as network:
            patch.setattr(Coordinator, "__init__", with_deadline)
            for module in (round_history, round_loop):
                patch.setattr(module, "time", SimpleNamespace(monotonic=network.now))
            site = Site(testing._site_config(config, "s0"), network, frozenset())
            site.start(partial(run_script, answering(sites()["s0"]), site, network, Counter()))
            return testing._serve(config, network, testing._Rounds())[1]

    return under


def test_a_job_that_meets_its_deadline_never_warns(run, caplog):
    assert not run(1010)
    assert "DeadlineTooShort" not in caplog.text


def test_the_warning_comes_after_two_rounds_and_goes_with_a_raised_deadline(run, caplog):
    with pytest.raises(JobFailed, match="DeadlineExceeded"):
        run(550)
    [said] = [message for message in caplog.messages if "DeadlineTooShort" in message]
    assert (
        "the remaining 8 rounds will take at least 13 min 20 s, and spec.activeDeadlineSeconds leaves 5 min 50 s"
        in said
    )
    assert not run(5000)


def test_a_deadline_that_is_raised_too_little_gets_a_warning_with_its_own_figures(run, tmp_path):
    for deadline in (550, 750):
        with pytest.raises(JobFailed, match="DeadlineExceeded"):
            run(deadline)
    [warning] = Warnings(tmp_path / WARNINGS_FILE).shown()[0]
    assert warning.message.startswith("the remaining 5 rounds will take at least 8 min 20 s")
