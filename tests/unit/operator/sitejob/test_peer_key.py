"""A client's key for other sites: the terms on its card, and when key and card are replaced."""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from fedjob.api import SiteJobSpec
from fedjob.trust.security import cards
from fedjob_operator.controllers.sitejob.peer_key import terms, wanted
from fedjob_operator.kube import site_key
from fedjob_operator.kube.peer_key import updated
from fedjob_operator.resources.plan import PeerKey

SWARM = {"type": "Swarm", "rounds": 9}
TRAINER = {"image": "runtime:1", "command": ["python", "train.py"], "files": {"train.py": "print('é')"}}
WANTED = PeerKey("fj-a", "a", "uid-j", "1" * 64, "2" * 64)
EMPTY = {"metadata": {"name": "fj-a", "namespace": "n", "uid": "u", "resourceVersion": "1"}}
FIRST, SECOND = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))


def assigned(**changes: Any) -> SiteJobSpec:
    return SiteJobSpec.model_validate({
        "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "uid-j", "attempt": 1}, "site": "a", "sites": ["a", "b"],
        "server": {"address": "server:8443", "name": "server"}, "workflow": SWARM, "trainer": TRAINER, "restarts": {"allowed": 3}, **changes,
    })  # fmt: skip


def test_the_terms_are_the_same_in_every_version() -> None:
    """Sites upgrade one by one, and refuse each other's cards if this value changes."""
    assert terms(assigned()) == "d52bb28d72065f7343a817c2deac965f1fb0467e97e8d3baf5eb767437287157"


@pytest.mark.parametrize(
    "changes",
    [
        {"site": "b", "data": "scans", "server": {"address": "gateway:443", "name": "far"}},
        {"trainer": {**TRAINER, "command": ["python", "train.py", "--lr=1"], "env": [{"name": "A", "value": "b"}]}},
        {"workflow": {**SWARM, "seed": 0, "maxExamples": 10**9, "options": {"evaluate": False}}},
        {"privacy": {"peerEncryption": "Preferred"}, "exchange": {"params": "Full"}},
    ],
)
def test_a_sites_own_settings_and_defaults_are_no_terms(changes: dict[str, Any]) -> None:
    assert terms(assigned(**changes)) == terms(assigned())


@pytest.mark.parametrize(
    "changes",
    [
        {"sites": ["a", "b", "c"]},
        {"workflow": {**SWARM, "quorum": 1}},
        {"workflow": {**SWARM, "type": "Gossip"}},
        {"privacy": {"metrics": "Withhold"}},
        {"exchange": {"include": ["head.*"]}},
        {"trainer": {**TRAINER, "image": "runtime:2"}},
        {"trainer": {**TRAINER, "files": {"train.py": ""}}},
    ],
)
def test_what_all_sites_must_share_changes_the_terms(changes: dict[str, Any]) -> None:
    assert terms(assigned(**changes)) != terms(assigned())


def test_a_workflow_without_messages_between_sites_gets_no_key() -> None:
    assert wanted(assigned(workflow={"rounds": 1}), "fj-a") is None


def card_of(secret: Any) -> cards.Card:
    key, text = (base64.b64decode(secret["data"][entry]) for entry in (cards.KEY_FILE, cards.CARD_FILE))
    card = cards.read(text.decode())
    assert card.key == cards.unsigned("a", "uid-j", key).key
    return card


def test_another_site_key_signs_the_same_key_and_another_assignment_gets_a_new_one() -> None:
    secret = updated(EMPTY, WANTED, FIRST)
    assert secret is not None
    card = card_of(secret)
    assert (card.terms, card.signed_by()) == (WANTED.terms, cards.fingerprint(FIRST.public_key()))
    assert updated(secret, WANTED, FIRST) is None
    rotated = card_of(updated(secret, WANTED, SECOND))
    assert (rotated.key, rotated.signed_by()) == (card.key, cards.fingerprint(SECOND.public_key()))
    assert card_of(updated(secret, WANTED, None)) == cards.Card("a", "uid-j", card.key)
    assert card_of(updated(secret, replace(WANTED, assignment="3" * 64), FIRST)).key != card.key


@pytest.mark.parametrize("entry", [cards.KEY_FILE, cards.CARD_FILE])
def test_a_damaged_entry_is_replaced(entry: str) -> None:
    secret: Any = updated(EMPTY, WANTED, FIRST)
    secret["data"][entry] = base64.b64encode(b"\xff{").decode()
    assert card_of(updated(secret, WANTED, FIRST)).signed_by()


def pem(key: Any, form: Any = serialization.PrivateFormat.PKCS8, password: bytes = b"") -> bytes:
    locked = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    return bytes(key.private_bytes(serialization.Encoding.PEM, form, locked))


def test_a_site_key_is_read_as_people_save_it() -> None:
    plain = pem(FIRST)
    sec1 = pem(FIRST, serialization.PrivateFormat.TraditionalOpenSSL)
    for saved in (sec1, plain.replace(b"\n", b"\r\n"), b"\xef\xbb\xbf" + plain, plain.strip()):
        assert site_key.parse("site.key", saved).public_key() == FIRST.public_key()
    others = pem(ec.generate_private_key(ec.SECP384R1())), pem(ed25519.Ed25519PrivateKey.generate())
    for wrong in (*others, pem(FIRST, password=b"p"), plain[:99], b""):
        with pytest.raises(site_key.NoSiteKeyError, match=r"site\.key is .* expected an unencrypted P-256 key"):
            site_key.parse("site.key", wrong)
