"""End-to-end encryption between live sites, against a server that reads, tampers and asks for too much."""

import contextlib
from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

import fedjob
from fedjob import FLModel, JobFailed, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Exchange, FedAvg, Gossip, PeerCrossSiteEvaluation, PeerCyclic, Swarm
from fedjob.api.config import SiteConfig
from fedjob.api.limits import ANSWER_TEXT
from fedjob.api.v1alpha1.privacy import PeerKey
from fedjob.client.peers import sealed_files
from fedjob.client.peers.held_files import HeldFiles
from fedjob.client.peers.identity import OwnKey, verified
from fedjob.client.peers.keyring import Pair
from fedjob.errors import PeerFailed, StateError
from fedjob.local.simulation.script import SimulatedClient
from fedjob.model.held import MODEL, SUBMITTED
from fedjob.server.rounds.key_cards import KeyCards
from fedjob.tensors.tree import in_memory, with_layout
from fedjob.trust.security import cards
from fedjob.trust.security.sealing import RECORD_BYTES
from fedjob.workflows.decentralized import holding, leader
from fedjob.workflows.decentralized.holding import by_site
from fedjob.workflows.peers import Message
from harness.drifting import START, THREE

from .. import conftest

pytestmark = [pytest.mark.security, pytest.mark.usefixtures("_idle_sites")]
SECRET = np.frombuffer(b"MRN-4711" * 4, np.float32)
LARGE = {"w": np.zeros(600_000, np.float32), "steps": np.int64(0)}


def job(kind=Swarm, rounds=1, quorum=None, **options):
    return kind.model_validate({"rounds": rounds, "quorum": quorum, "options": {"peers": "Relay", **options}})


def secretive(own):
    def script(model):
        seen = model.params is not None and model.params["w"][0] == SECRET[0]
        return FLModel(params={"w": np.append(SECRET, np.float32(own))}, metrics={"w": float(seen)})

    return script


def configure(monkeypatch, sites="abc", **fields):
    made = testing._site_config
    monkeypatch.setattr(
        testing, "_site_config", lambda c, s: made(c, s).model_copy(update=fields if s in sites else {})
    )


def withhold_cards(monkeypatch, *sites):
    """Let the server strip the keys of these sites, and of all others from what it tells them."""
    connect = KeyCards.connect

    def lying(self, site, introduction, push, expected):
        def told(event):
            if site in sites or event.key_card.site in sites:
                event.key_card.introduction = b""
            push(event)

        connect(self, site, introduction, told, expected)

    monkeypatch.setattr(KeyCards, "connect", lying)


@pytest.fixture
def uploads(monkeypatch):
    """All bytes that sites give the server."""
    seen, submit = bytearray(), testing.Site.submit

    def tap(site, announce, parts):
        seen.extend(b"".join([announce.SerializeToString(), *(part.read(0, part.layout.size) for part in parts)]))
        return submit(site, announce, parts)

    monkeypatch.setattr(testing.Site, "submit", tap)
    return seen


@pytest.mark.parametrize("kind", [Swarm, Gossip, PeerCyclic, PeerCrossSiteEvaluation])
def test_the_server_cannot_read_a_relayed_model(kind, uploads):
    start, sites = {"w": np.zeros(len(SECRET) + 1, np.float32)}, {"a": secretive(1), "b": secretive(2)}
    result = testing.run(job(kind, publish=False, evaluate=True), start, sites)
    assert result.history[-1].metrics == {"w": 1.0}
    assert SECRET.tobytes() not in uploads
    assert not result.warnings


@pytest.mark.parametrize("peers", ["Relay", "Direct"])
def test_a_server_that_strips_keys_gets_no_plaintext(peers, uploads, monkeypatch, caplog):
    def marked(model):
        return FLModel(params={**model.params, "w": SECRET[:5]}, meta={"num_examples": 10})

    withhold_cards(monkeypatch, "a")
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        testing.run(job(peers=peers, quorum=2), START, {"a": marked, "b": THREE["b"]})
    assert SECRET[:5].tobytes() not in uploads
    assert "site a: MessageRejected: UntrustedKey: refused b" in caplog.text


def flipped(record):
    return record[:-1] + bytes([record[-1] ^ 1])


@pytest.mark.parametrize("peers", ["Relay", "Direct"])
@pytest.mark.parametrize("reason", ["Altered", "Reordered", "Truncated", "Replayed", "Misaddressed"])
@pytest.mark.integration
def test_a_tampered_file_is_refused_by_name_and_another_holder_asked(reason, peers, monkeypatch):
    class Tampered(sealed_files.Outgoing):
        """The first download of a round, as its receiver gets it."""

        def __init__(self, file, pair, challenge, _):
            self.wrong = reason if not done and file.layout.origin == "" else ""
            done.extend(self.wrong)
            if self.wrong == "Misaddressed":
                pair = replace(pair, other=pair.own)
            super().__init__(file, pair, "an earlier one" if self.wrong == "Replayed" else challenge)

        def chunk(self, index):
            found = super().chunk({0: 1, 1: 0}.get(index, index) if self.wrong == "Reordered" else index)
            if self.wrong == "Truncated" and peers == "Direct" and index == 2:
                return replace(found, data=found.data[:-1])
            return replace(found, data=flipped(found.data)) if self.wrong == "Altered" and index == 1 else found

        def tree(self):
            whole = super().tree()
            spec = replace(whole.layout.specs[0], shape=(2 * RECORD_BYTES,), stop=2 * RECORD_BYTES)
            return with_layout(whole, replace(whole.layout, specs=(spec,))) if self.wrong == "Truncated" else whole

    done = []
    monkeypatch.setattr("fedjob.client.peers.peer_downloads.Outgoing", Tampered)
    result = testing.run(job(peers=peers), LARGE, THREE)
    assert [w.reason for w in result.warnings] == ["MessageRejected"]
    assert result.file == testing.run(FedAvg(rounds=1), LARGE, THREE).file


def test_a_plain_file_in_place_of_an_encrypted_one_is_refused(monkeypatch, caplog):
    monkeypatch.setattr(sealed_files.Outgoing, "tree", lambda outgoing: outgoing._file)
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        testing.run(job(quorum=3), START, THREE)
    assert "its message is not encrypted" in caplog.text


def test_a_site_relays_no_file_that_it_does_not_hold(monkeypatch):
    def attempt(peers, model, updates):
        peers.ask("b", leader.Lead(model._replace(digest="0" * 64), list(updates.values())))

    with pytest.raises(PeerFailed, match="does not hold the file"):
        attack(monkeypatch, job(), attempt)


def test_a_file_that_has_changed_on_disk_is_not_sealed_under_the_same_nonce(tmp_path):
    file, card = HeldFiles(tmp_path).add(in_memory(START)), cards.unsigned("a", "job", bytes(32))
    outgoing = sealed_files.Outgoing(file, Pair(bytes(32), card, card), "challenge")
    assert outgoing.chunk(0) == outgoing.chunk(0)
    file.path.write_bytes(flipped(file.path.read_bytes()))
    with pytest.raises(StateError, match="altered"):
        outgoing.chunk(0)


# ----------------------------------------------------------------------------------------------------------- pins

SITE_KEYS = {site: ec.generate_private_key(ec.SECP256R1()) for site in ("a", "b", "hub")}


def over_wire(tmp_path, monkeypatch, *, pinned, signer="b", terms="same", site="b"):
    """Run a relayed Swarm with real certificates. Site b is whoever has the job's certificate for that name."""
    made = conftest.site_config

    def site_config(address, authority, name, *rest):
        config, private = made(address, authority, name, *rest), name.encode() * 32
        card = cards.unsigned(name, config.uid, private)
        if name == "a" or signer:
            card = cards.signed(card, *(("same", SITE_KEYS["a"]) if name == "a" else (terms, SITE_KEYS[signer])))
        (config.tls / cards.KEY_FILE).write_bytes(private)
        (config.tls / cards.CARD_FILE).write_text(card.to_json())
        pins = [PeerKey(site=site, fingerprint=cards.fingerprint(SITE_KEYS["b"].public_key()))]
        update = {"peer_keys": tuple(pins)} if pinned and name == "a" else {}
        return config.model_copy(update=update)

    monkeypatch.setattr(conftest, "site_config", site_config)
    return conftest.run_over_wire(tmp_path, job(quorum=2), START, {name: THREE[name] for name in "ab"})


def test_pinned_sites_train_together(tmp_path, monkeypatch):
    assert over_wire(tmp_path, monkeypatch, pinned=True).history[0].contributors == ("a", "b")


def test_without_pins_the_hub_can_swap_a_key(tmp_path, monkeypatch):
    assert over_wire(tmp_path, monkeypatch, pinned=False, signer="hub").history[0].contributors == ("a", "b")


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"signer": "hub"}, "is not pinned"),
        ({"site": "c"}, "is not pinned"),
        ({"signer": ""}, "no site key has signed"),
        ({"terms": "other code"}, "other sites, code or settings"),
    ],
)
def test_a_hub_that_swaps_a_key_is_refused_under_pins(wrong, says, tmp_path, monkeypatch, caplog):
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        over_wire(tmp_path, monkeypatch, pinned=True, **wrong)
    assert any("site a: MessageRejected: UntrustedKey: refused b" in line and says in line for line in caplog.messages)
    assert not [file for file in (tmp_path / "work-b" / "held").iterdir() if b'[\\"a\\", \\"Train' in file.read_bytes()]


def test_a_site_with_pins_but_no_site_key_says_so():
    card = cards.signed(cards.unsigned("b", "job", bytes(32)), "same", SITE_KEYS["b"])
    pins = (PeerKey(site="b", fingerprint=card.signed_by()),)
    introduction, own = OwnKey(bytes(32), card).introduction(None), cards.unsigned("a", "job", bytes(32))
    with pytest.raises(PeerFailed, match="own key card is unsigned"):
        verified(introduction, "b", own, SiteConfig.model_construct(uid="job", peer_keys=pins), None, datetime.now(UTC))


def test_a_server_cannot_swap_a_key_without_the_hubs_authority(tmp_path, monkeypatch, caplog):
    connect = KeyCards.connect

    def swapping(self, site, introduction, *rest):
        own = cards.unsigned(site, conftest.UID, site.encode() * 32).key.encode()
        connect(self, site, introduction.replace(own, cards.unsigned(site, "", bytes(32)).key.encode()), *rest)

    monkeypatch.setattr(KeyCards, "connect", swapping)
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        over_wire(tmp_path, monkeypatch, pinned=False)
    assert "its key card is not signed with its certificate" in caplog.text


# ------------------------------------------------------------------------------------ a server that asks for updates


def collect(peers, held, site="a"):
    return peers.ask(site, Message("Collect", 0, held={MODEL: held})).parts["params"]


def from_a_replica(peers, model, updates):
    return collect(peers, holding.replicated(peers, 0, updates["a"].held, "ab", 2)[MODEL], "b")


def as_a_relay(peers, model, updates):
    return peers.ask("a", Message("Relay", 0, held=updates["a"].held)).parts["file"]


def led(peers, task):
    return collect(peers, peers.ask("b", task).held[MODEL], "b")


def three_times(peers, model, updates):
    return led(peers, leader.Lead(model, [replace(updates["a"], sender=site) for site in "abc"], lambda _: 10.0))


def with_seeded_updates(peers, model, updates):
    fake = {MODEL: holding.seeded(peers, 0, in_memory(START), "b")}
    made_up = [replace(updates[site], held=fake) for site in "bc"]
    return led(peers, leader.Lead(model, [updates["a"], *made_up], lambda u: u.num_examples))


def as_the_base(peers, model, updates):
    return led(peers, leader.Lead(updates["a"].held[MODEL], list(updates.values()), lambda u: u.num_examples))


def on_another_base(peers, model, updates):
    base = holding.seeded(peers, 0, in_memory({**START, "w": START["w"] * 0}), "b")
    return led(peers, leader.Lead(base, list(updates.values()), lambda u: u.num_examples))


def alone(peers, model, updates):
    return led(peers, leader.Lead(model, [updates["a"]], lambda u: u.num_examples))


def by_weights(peers, model, updates):
    return led(peers, leader.Lead(model, list(updates.values()), lambda u: 1.0 if u.sender == "a" else 1e-30))


def as_submitted(peers, model, updates):
    return peers.ask("b", Message("Evaluate", 0, held={MODEL: model, SUBMITTED: updates["a"].held[MODEL]}))


def attack(monkeypatch, workflow, attempt, sites=THREE):
    def server(peers, s, w):
        model = holding.at_sites(peers, s, w)
        attempt(peers, model[MODEL], by_site(peers.ask_all(peers.clients, Message("Train", 0, held=model)).all()))
        pytest.fail("the server has got the update")

    monkeypatch.setitem(WORKFLOWS, workflow.type, replace(WORKFLOWS[workflow.type], server=server))
    testing.run(workflow, START, sites)


@pytest.mark.parametrize(
    ("attempt", "says"),
    [
        (lambda peers, _, updates: collect(peers, updates["a"].held[MODEL]), "one site's update"),
        (from_a_replica, "one site's update"),
        (as_the_base, "one site's update"),
        (on_another_base, "is not its update of this model"),
        (as_a_relay, "only another site"),
        (alone, "a allows no mean of fewer than 3 sites"),
        (three_times, "the file for b is not its update"),
        (with_seeded_updates, "the file for b is not its update"),
        (by_weights, "the server gives a the weight 1.0, expected 10.0"),
        (as_submitted, "no model that a site has submitted"),
    ],
)
def test_a_server_gets_no_single_update_from_a_swarm(attempt, says, monkeypatch):
    configure(monkeypatch, "a", min_sites=3)
    with pytest.raises(PeerFailed, match=says):
        attack(monkeypatch, job(), attempt)


@pytest.mark.parametrize("workflow", [job(quorum=2), job(PeerCrossSiteEvaluation)], ids=["explicit", "default"])
def test_a_leader_keeps_to_the_quorum_of_the_job(workflow, monkeypatch):
    with pytest.raises(PeerFailed, match="expected the quorum of 2"):
        attack(monkeypatch, workflow, alone)


def test_no_file_of_the_server_counts_as_an_update(monkeypatch):
    with pytest.raises(PeerFailed, match="the file for b is not its update"):
        attack(monkeypatch, job(quorum=3), with_seeded_updates)


def test_the_copy_of_a_submitted_model_that_a_site_scores_is_neither_named_nor_published(uploads, monkeypatch):
    def script(model):
        if model.meta["task"] == "Evaluate":
            copies.append(SimulatedClient.current()._session.rank._top._model.digest)
            return FLModel(metrics={"score": 1}, meta={"long": "x" * ANSWER_TEXT.value})
        return FLModel(params={**START, "w": SECRET[:5]})

    def attempt(peers, model, _):
        held = {MODEL: model, SUBMITTED: peers.ask("a", Message("Submit", 0, held={MODEL: model})).held[MODEL]}
        assert not peers.ask_all(["b"], Message("Evaluate", 0, held=held), quorum=0).all()
        assert copies[0].encode() not in uploads
        collect(peers, model._replace(digest=copies[0]), "b")

    copies = []
    with pytest.raises(PeerFailed, match="one site's update"):
        attack(monkeypatch, job(PeerCrossSiteEvaluation), attempt, dict.fromkeys("ab", script))


@pytest.mark.parametrize("asks", [False, True])
def test_without_rounds_no_model_of_a_site_is_published(asks, uploads, monkeypatch):
    def script():
        fedjob.init({"w": SECRET})
        while fedjob.receive(into={"w": (own := SECRET.copy())}):
            fedjob.send(FLModel(params={"w": own}, metrics={"score": 1}))

    workflow = job(PeerCrossSiteEvaluation, rounds=0)
    if asks:
        algorithm = WORKFLOWS[workflow.type]
        asking = replace(algorithm, at_sites=replace(algorithm.at_sites, gather=holding.gather))
        monkeypatch.setitem(WORKFLOWS, workflow.type, asking)
    with pytest.raises(JobFailed, match="Collect") if asks else contextlib.nullcontext():
        assert (
            len(testing.run(workflow, None, dict.fromkeys("ab", testing.Script(script))).history[0].details.matrix) == 6
        )
    assert SECRET.tobytes() not in uploads


def test_a_holder_with_a_damaged_file_drops_it_and_goes_on_relaying(monkeypatch):
    chunk, damaged = sealed_files.Outgoing.chunk, []

    def rotting(outgoing, index):
        if not damaged and outgoing._file.layout.origin:
            damaged.append(path := outgoing._file.path)
            path.write_bytes(flipped(path.read_bytes()))
        return chunk(outgoing, index)

    monkeypatch.setattr(sealed_files.Outgoing, "chunk", rotting)
    assert testing.run(job(rounds=2, quorum=3), START, THREE).file == testing.run(FedAvg(rounds=2), START, THREE).file


def test_a_server_cannot_seed_a_file_with_an_origin(monkeypatch):
    forged = in_memory(START)
    forged = with_layout(forged, replace(forged.layout, origin='["b", "Train", 0, "", 20.0, 1, false]'))
    with pytest.raises(JobFailed, match="one site's update"):
        attack(monkeypatch, job(), lambda peers, *_: holding.seeded(peers, 0, forged, "b"))


@pytest.mark.parametrize("kind", [FedAvg, Swarm])
@pytest.mark.parametrize("params", ["Full", "Int8Diff"])
def test_under_min_sites_no_site_gets_the_integers_of_another(kind, params, monkeypatch):
    plain = testing.run(kind(rounds=2), START, THREE, exchange=Exchange(params=params))
    configure(monkeypatch, "a", min_sites=3)
    result = testing.run(kind(rounds=2), START, THREE, exchange=Exchange(params=params))
    assert (plain.params["steps"], result.params["steps"]) == (2, 0)
    assert result.params["w"].tolist() == plain.params["w"].tolist()
    assert not result.warnings
