"""A power failure at any moment of a secure sum leads to no second roster."""

import contextlib
import math
import random
from contextlib import closing
from functools import partial

import pytest

from fedjob import testing
from fedjob.api import Acceptance, Exchange, FedAvg
from fedjob.base.files import make_folder
from fedjob.local.simulation.network import Network
from fedjob.local.simulation.script import answering, run_script
from fedjob.local.simulation.site import Site
from fedjob.privacy.secure_aggregation.roster import Roster
from fedjob.privacy.secure_aggregation.site.frozen_updates import FrozenUpdates
from fedjob.telemetry.records import HISTORY_FILE, read_history
from harness import masking

SITES = "abcd"


@pytest.fixture
def observer(monkeypatch):
    with_server, fetch = Site._with_server, Site.fetch

    def dying(call, events):
        try:
            return call(events)
        except OSError as e:  # the server has no power
            raise testing.Killed from e

    def fetch_again(site, *part):
        with contextlib.suppress(OSError):  # a simulated download reads the server's disk itself
            return fetch(site, *part)
        site._network.server_died()
        return fetch(site, *part)

    monkeypatch.setattr(Site, "_with_server", lambda site, call: with_server(site, partial(dying, call)))
    monkeypatch.setattr(Site, "fetch", fetch_again)
    monkeypatch.setattr(masking, "SIZE", 20_000)  # uploads are files
    return masking.Observer().watch(monkeypatch)


def run(power, folder, cut, kept):
    """Run a job whose server loses power before a change. One site never returns, so another roster would be made."""
    make_folder(folder)
    model = {"w": masking.update("z", 0) * 0}
    workflow, accept = FedAvg(rounds=2, quorum=3), [Acceptance(reason="ParticipantsChanged")]
    config = testing._server_config(folder, workflow, model, SITES, (), Exchange(), masking.MASKS, accept=accept)
    sites = [testing._site_config(config, site) for site in SITES]
    config = config.model_copy(update={"run": power.folder, "state": power.folder})
    power.new()
    power.fail_at(cut)
    with closing(Network(testing.Faults(seed=cut))) as network:
        for each, client in zip(sites, masking.clients(SITES).values(), strict=True):
            site = Site(each, network, frozenset())
            site.start(partial(run_script, answering(client), site, network, testing.Counter()))
        with contextlib.suppress(testing.Killed, OSError):
            testing._serve(config, network, testing._Rounds())
            return power.fail_at(-1)
        power.power_back(kept, cut)
        with contextlib.suppress(OSError, testing.Killed):  # it tells the server that has ended
            network.sites["d"].crash(testing.Crash("d", away_seconds=math.inf))
        testing._serve(config, network, testing._Rounds())
    history = read_history(power.folder / HISTORY_FILE)
    assert [record.round for record in history] == [0, 1]
    masking.assert_plain_mean(testing.Result(*testing._outcome(config), 0, None, {}, history))
    return None


@pytest.mark.rotate(1)
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("kept", "most"),
    [("some", 8), *(pytest.param(kept, None, marks=pytest.mark.nightly) for kept in ("nothing", "names", "some"))],
)
def test_a_power_failure_at_any_change_opens_one_roster_and_reuses_no_mask(power, observer, tmp_path, kept, most):
    changes = run(power, tmp_path / "calm", 1 << 30, kept)
    for cut in random.Random(0).sample(range(changes), most or changes):
        observer.forget()
        run(power, tmp_path / str(cut), cut, kept)
        observer.assert_safe()


def test_a_site_remembers_the_roster_that_it_has_opened(power):
    first, second = (Roster("job", 4, (), 3, digit * 64, (), ()) for digit in "01")
    assert FrozenUpdates(power.folder / "masking").commit_to(first)
    power.power_back("nothing", 0)
    assert not FrozenUpdates(power.folder / "masking").commit_to(second)
    assert FrozenUpdates(power.folder / "masking").commit_to(first)
