"""What live clients release when a job with masks or noise goes on with other code, keys or sites."""

from __future__ import annotations

import secrets
import shutil
from contextlib import closing

import numpy as np
import pytest

import fedjob
from fedjob import FLModel, JobFailed, testing
from fedjob.api import Acceptance, FedAvg
from fedjob.api.config import Charged, ServerConfig
from fedjob.client.peers.identity import OwnKey
from fedjob.jobfile import validate
from fedjob.privacy.differential_privacy.settings import noise_of
from fedjob.privacy.differential_privacy.spending import decoded
from fedjob.privacy.secure_aggregation.server.summing import _Sum
from fedjob.server.state import attempts, opened_round
from fedjob.server.state.journal import Journal
from fedjob.testing import Crash
from fedjob.trust.security import cards
from fedjob.workflows import finite
from harness.kubernetes.cluster import private_job
from harness.masking import MASKS, MODEL, Observer, clients
from harness.noised import echo, privacy, spending, tapped

pytestmark = pytest.mark.security
SECRET = "Mrn4711"
BOTH = privacy(secureAggregation="Masks")


@pytest.fixture
def shared(tmp_path):
    """The setting with which a site's operator starts the clients of a, b and c."""
    return {site: {"privacy_folder": tmp_path / site} for site in "abc"}


def continuing(monkeypatch, *changes, journal=False):
    """Restart all sites after each kill of the server, with the next change to their configuration and a new key."""
    serve, left = testing._serve, [None, *changes]

    def served(config, network, rounds):
        if change := left.pop(0):
            for folder in () if journal else config.state.glob("round-*"):
                shutil.rmtree(folder)
            for name, site in network.sites.items():
                site.config, private = site.config.model_copy(update=change(site.config)), secrets.token_bytes(32)
                site.key = site.key and OwnKey(private, cards.unsigned(name, config.uid, private))
                site.crash(Crash(name))
        return serve(config, network, rounds)

    monkeypatch.setattr(testing, "_serve", served)


def mended(config):
    """Other code has another state folder."""
    return {"work": config.work.with_name(f"{config.work.name}-mended")}


def dying_after(monkeypatch, owner, method, *calls):
    """Kill the server after these calls of a method, from 1."""
    original, made = getattr(owner, method), []

    def dying(*arguments):
        made.append(original(*arguments))
        if len(made) in calls:
            raise testing.Killed
        return made[-1]

    monkeypatch.setattr(owner, method, dying)


def dying_in_round_2(monkeypatch, *more):
    dying_after(monkeypatch, finite, "watch", 2, *more)


@pytest.mark.parametrize("begins_shared", [True, False])
def test_a_mended_script_keeps_the_count_and_the_update_but_gets_nothing_without_noise(
    monkeypatch, shared, tmp_path, begins_shared
):
    """If the first client has no shared folder, the next one with the same code moves its record there."""
    kept, stored = [], []

    def train(got):
        kept.append(got.keep is not None)
        stored.extend(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
        return FLModel(params=got.params, keep={SECRET: np.ones(2)}, metrics={SECRET: 1}, meta={"id": SECRET})

    continuing(monkeypatch, lambda _: shared["a"], mended)
    dying_in_round_2(monkeypatch, 3)
    with tapped(**shared if begins_shared else {}) as wire:
        testing.run(
            FedAvg(rounds=3),
            MODEL,
            {"a": train},
            privacy=privacy(metrics="Send"),
            accept=[Acceptance(reason="SiteStateLost")],
        )
    assert [(each.round, each.counted) for each in wire.releases] == [(0, 1), (1, 2), (1, 2), (1, 2), (2, 3)]
    assert len({each.data for each in wire.releases}) == 3
    assert [SECRET in each.header for each in wire.releases] == [True, True, True, False, True]
    assert kept == [False, True, False]
    assert stored
    assert not any(SECRET.encode() in each for each in stored)


def test_a_client_without_the_shared_folder_does_not_count_from_zero(monkeypatch, shared):
    continuing(monkeypatch, lambda _: {"privacy_folder": None})
    dying_after(monkeypatch, finite, "watch", 1)
    with tapped(**shared) as wire, pytest.raises(JobFailed, match="SpendingUnknown"):
        testing.run(FedAvg(rounds=1), MODEL, {"a": echo}, privacy=privacy())
    assert len(wire.releases) == 1


def test_a_site_releases_only_the_steps_that_each_account_was_charged_for(monkeypatch, shared):
    def charged(account, steps):
        noise = noise_of(privacy(), 9, None)
        return {"noise": noise.model_copy(update={"charged": Charged(account=account, steps=steps)})}

    continuing(monkeypatch, lambda _: charged("second", 1), lambda config: mended(config) | charged("first", 3))
    dying_in_round_2(monkeypatch, 4)
    with tapped(a=shared["a"] | charged("first", 2)) as wire, pytest.raises(JobFailed, match="was charged for"):
        testing.run(FedAvg(rounds=9), MODEL, {"a": echo}, privacy=privacy())
    assert len({each.data for each in wire.releases}) == 4
    assert spending(wire.sites["a"].config).charged == {"first": 3, "second": 1}


@pytest.mark.integration
@pytest.mark.parametrize("begins_shared", [True, False])
def test_a_mended_script_masks_for_no_second_sum_of_a_round(monkeypatch, shared, begins_shared):
    """Sites that have joined since could open that sum on their own."""
    observer, ask, asked = Observer().watch(monkeypatch), _Sum._ask, []

    def dying_once_more(self, to, task, *more):
        asked.append(task.kind)
        found = ask(self, to, task, *more)
        if asked == ["Train", "Mask", "Open", "Train"]:
            raise testing.Killed
        return found

    continuing(monkeypatch, lambda config: shared[config.site], mended)
    dying_after(monkeypatch, _Sum, "_opened", 1)
    monkeypatch.setattr(_Sum, "_ask", dying_once_more)
    configured = testing._site_config
    first = shared if begins_shared else {}
    monkeypatch.setattr(testing, "_site_config", lambda s, name: configured(s, name).model_copy(update=first.get(name)))
    with pytest.raises(JobFailed, match="AlreadyOpened"):
        testing.run(FedAvg(rounds=1), MODEL, clients("abc"), privacy=MASKS)
    assert len(observer.uploads) == 3
    observer.assert_safe()


@pytest.mark.integration
@pytest.mark.parametrize("asked", [BOTH, MASKS], ids=["noise", "masks"])
@pytest.mark.parametrize("change", ["sites", "keys"])
def test_a_sum_that_cannot_be_opened_again_is_discarded_with_noise_and_else_fails_the_job(monkeypatch, asked, change):
    def other_sites(config):
        opened_round.note(config.tls, 0)  # the server's folder
        return {}

    observer = Observer().watch(monkeypatch)
    continuing(monkeypatch, other_sites if change == "sites" else lambda _: {}, journal=change == "keys")
    dying_after(monkeypatch, _Sum, "_opened" if change == "sites" else "_uploads", 1)
    if asked.differential is None:
        with pytest.raises(JobFailed, match=r"^AlreadyOpened: round 1: .* can reveal .* exactly the sites of that sum"):
            testing.run(FedAvg(rounds=2), MODEL, clients("abc"), privacy=asked)
    else:
        result = testing.run(FedAvg(rounds=2), MODEL, clients("abc"), privacy=asked)
        assert [each.reason for each in result.warnings] == ["TrainedAgain"]
        assert (set(result.trained.values()), len(observer.opened[1])) == ({1}, 1)
    observer.assert_safe()


def test_a_server_remembers_a_sum_that_it_began_to_open_if_the_roster_changes(tmp_path):
    def begin(attempt, sites, noised=True, **workflow):
        document = private_job.job("j", dict.fromkeys(sites, 9), 3)
        document["spec"]["workflow"] = {"rounds": 9, **workflow}
        if not noised:
            document["spec"] |= {"privacy": {"secureAggregation": "Masks"}, "sites": [{"name": n} for n in sites]}
        job = validate(document)
        attempts.begin(ServerConfig.model_construct(job=job, attempt=attempt, state=tmp_path, run=tmp_path))
        return opened_round.read(tmp_path), any(tmp_path.glob("round-*"))

    def opening(number):
        with closing(Journal(tmp_path / f"round-{number:06d}")) as journal:
            journal.append("asked", ask=["Open", 0])

    begin(1, "abc")
    opening(4)
    assert begin(2, "abc", roundTimeoutSeconds=9) == (None, True)
    assert begin(3, "abcd") == (4, False)
    opening(5)
    assert begin(4, "abcd", clientsPerRound=3) == (5, False)
    (tmp_path / attempts.FILE).unlink()
    begin(1, "abcd", noised=False)
    opening(6)
    with pytest.raises(JobFailed, match=r"former sites \(a, b, c, d\) first\. A new job .* can reveal their updates"):
        begin(2, "abc", noised=False)


@pytest.mark.parametrize("restarts", [True, False])
def test_a_training_without_an_update_counts_only_if_its_process_gets_another_task(monkeypatch, shared, restarts):
    """Else a job that fails while a site trains could never train its last round there."""
    calls = []

    def declining_once(got):
        calls.append(got.current_round)
        if len(calls) == 1:
            raise testing.Decline
        return echo(got)

    continuing(monkeypatch, mended)
    dying_after(monkeypatch, finite, "watch", *[1] * restarts)
    with tapped(**shared) as wire:
        testing.run(FedAvg(rounds=2, quorum=1), MODEL, {"a": declining_once, "b": echo}, privacy=privacy())
    assert [(each.round, each.counted) for each in wire.of("a")] == ([(0, 1), (1, 2)] if restarts else [(1, 2)])


def test_an_update_with_a_defect_is_not_stored_for_the_resumed_job(shared):
    def main():
        fedjob.init()
        while fedjob.receive():
            fedjob.send(FLModel(params=MODEL))

    with tapped(**shared), pytest.raises(JobFailed, match="ModelNotLoaded"):
        testing.run(FedAvg(rounds=2), MODEL, {"a": testing.Script(main)}, privacy=privacy())
    spent = decoded((shared["a"]["privacy_folder"] / "noised" / "spending").read_bytes())
    assert (spent.trainings, spent.frozen.round) == (1, 0)
