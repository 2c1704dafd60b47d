"""Steps of a CA rotation: when each is due, its reason, and its effect on the Secret."""

from __future__ import annotations

import base64
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from fedjob.trust.security import certificates, spiffe
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.ca.rotation import stepped
from fedjob_operator.ca.rotation_steps import (
    LEAST_LIFE,
    ROTATE_AT,
    CertificateInUse,
    Input,
    Move,
    RotationStep,
    follower,
    step,
)
from fedjob_operator.resources.observed import Certificate, keeps
from fedjob_operator.resources.plan import Issue
from fedjob_operator.resources.trust import PHASES, Authorities, Life, Trust
from harness.kubernetes.certified import certified

NOW = datetime(2030, 1, 1, tzinfo=UTC)
LIFE = timedelta(seconds=100)  # of a certificate
AGE = LIFE * 40  # of a CA
YOUNG = Life(NOW, NOW + AGE)
OLD = Life(NOW - LIFE * 24, NOW + LIFE * 12)  # after two thirds of its lifetime


def trust(*generations: int) -> Trust:
    """Return a bundle of CAs, of which the first signs."""
    return Trust(str(generations[0]), " ".join(map(str, generations)))


def issued(by: Trust, now: datetime = NOW) -> Certificate:
    return Certificate(now, now + LIFE, (), "who", by.issuer, by.digest)


def given(authorities: Authorities, *followers: CertificateInUse, now: datetime = NOW) -> Input:
    return Input(authorities, trust(1, 2), followers, now, LIFE)


AGREES = CertificateInUse("n/agrees", issued(trust(1, 2)))
LATE = CertificateInUse("n/late", issued(trust(1)))  # signed by the current CA, without the next one in its bundle
OTHER = CertificateInUse("n/other", replace(issued(trust(1, 2)), issuer="2"))
UNKNOWN = CertificateInUse("n/unknown", None)
INTRODUCED = Authorities(YOUNG, next=YOUNG)
FOLLOWED = replace(INTRODUCED, followed_since=NOW)
SIGNING = Authorities(YOUNG, previous=YOUNG)


OTHERS = [CertificateInUse(f"n/{name}", None) for name in "dcba"]
LEFT = "all older certificates expired"
BEFORE = "older certificates may be in use until 2030-01-01T00:01:40Z"
LATER = timedelta(microseconds=1)


@pytest.mark.parametrize(
    ("case", "move", "why"),
    [
        (given(Authorities(YOUNG)), None, ""),
        (given(Authorities(YOUNG, asked="1", answered="1")), None, ""),
        (given(Authorities(YOUNG, answered="1")), None, ""),
        (given(Authorities(YOUNG, asked="2", answered="1")), Move.INTRODUCE, "rotation '2' requested"),
        (given(Authorities(OLD), now=NOW - LATER), None, ""),
        (given(Authorities(OLD)), Move.INTRODUCE, "the CA expires at 2030-01-01T00:20:00Z"),
        (given(replace(INTRODUCED, asked="3"), AGREES), Move.FOLLOWED, "all certificates in use renewed"),
        (given(INTRODUCED), Move.FOLLOWED, "all certificates in use renewed"),
        (given(INTRODUCED, AGREES, LATE), None, "1 of 2 certificates in use not yet renewed: n/late"),
        (given(INTRODUCED, OTHER, AGREES), None, "1 of 2 certificates in use not yet renewed: n/other"),
        (given(INTRODUCED, UNKNOWN, AGREES), None, "1 of 2 certificates in use not yet renewed: n/unknown"),
        (given(INTRODUCED, *OTHERS[1:]), None, "3 of 3 certificates in use not yet renewed: n/a, n/b, n/c"),
        (given(INTRODUCED, *OTHERS), None, "4 of 4 certificates in use not yet renewed: n/a, n/b, n/c, …"),
        (given(FOLLOWED, now=NOW + LIFE - LATER), None, BEFORE),
        (given(FOLLOWED, LATE, now=NOW + LIFE), Move.SIGN, LEFT),
        (given(SIGNING, LATE), None, "1 of 1 certificates in use not yet renewed: n/late"),
        (given(SIGNING, AGREES), Move.FOLLOWED, "all certificates in use renewed"),
        (given(replace(SIGNING, followed_since=NOW)), None, BEFORE),
        (given(replace(SIGNING, followed_since=NOW), now=NOW + LIFE), Move.DROP, LEFT),
        (given(replace(FOLLOWED, current=Life(NOW - AGE, NOW + LATER))), None, BEFORE),
        (given(replace(FOLLOWED, current=Life(NOW - AGE, NOW))), Move.SIGN, LEFT),
    ],
)
def test_next_step_of_a_rotation(case: Input, move: Move | None, why: str) -> None:
    assert step(case) == RotationStep(move, why)


def job(**parts: Any) -> dict[str, Any]:
    return {"kind": names.FEDERATED_JOB.name, "metadata": {"namespace": "n", "name": "j"}, "spec": {}, **parts}


def site_job(**parts: Any) -> dict[str, Any]:
    return {**job(**parts), "kind": names.SITE_JOB.name}


def conditions(**found: tuple[str, str]) -> dict[str, Any]:
    return {"conditions": [{"type": kind, "status": status, "reason": why} for kind, (status, why) in found.items()]}


ACCEPTED = ("True", "Accepted")


@pytest.mark.parametrize(
    ("raw", "kept"),
    [
        (job(), True),
        (job(status=conditions(Complete=("True", "RoundsCompleted"))), False),
        (job(status=conditions(Failed=("True", "ServerFailed"))), False),
        (job(status=conditions(Complete=("False", ""), Failed=("Unknown", ""))), True),
        (job(metadata={"deletionTimestamp": "2030-01-01T00:00:00Z"}), False),
        (job(spec={"suspend": True}, status=conditions(Admitted=("False", "Suspending"))), True),
        (job(spec={"suspend": True}, status=conditions(Admitted=("False", "Suspended"))), False),
        (job(status=conditions(Admitted=("False", "Suspended"))), True),  # about to resume
        (job(spec={"suspend": True}, status=conditions(Failed=("True", "ServerFailed"))), False),
        (job(spec=None), True),
        (site_job(), False),
        (site_job(status=conditions(Accepted=("False", "Refused"))), False),
        (site_job(status=conditions(Accepted=ACCEPTED)), True),
        (site_job(spec={"suspend": True}, status=conditions(Accepted=ACCEPTED)), False),
        (site_job(status=conditions(Accepted=ACCEPTED, Finished=("True", "Succeeded"))), False),
        (site_job(status=conditions(Accepted=ACCEPTED, Finished=("False", "Running"))), True),
    ],
)
def test_only_resources_that_may_have_pods_keep_their_certificate_valid(raw: dict[str, Any], kept: bool) -> None:
    assert keeps(raw) is kept


def test_an_unread_certificate_counts_until_it_expires() -> None:
    end = NOW + LIFE
    told = f"{end:%Y-%m-%dT%H:%M:%SZ}"
    for raw in (
        job(status={"certificates": {"serverNotAfter": told}}),
        site_job(status={"certificateNotAfter": told, **conditions(Accepted=ACCEPTED)}),
    ):
        assert follower(raw, None, NOW) == follower(raw, None, end - LATER) == CertificateInUse("n/j", None)
        assert follower(raw, None, end) is None
    assert follower(job(), None, NOW) is None
    present = issued(trust(1))
    assert follower(raw, present, NOW) == CertificateInUse("n/j", present)
    assert follower(raw, present, present.not_after) is None
    assert follower(job(), present, NOW) == CertificateInUse("n/j", present), "though nothing is told of it yet"
    assert follower(site_job(), present, NOW) is None


def test_a_rotation_ends_before_the_ca_expires() -> None:
    assert LEAST_LIFE * (1 - ROTATE_AT) > 2, "it takes two lives of certificates, and the time to renew them"


# ----------------------------------------------------------------------------------------------- the Secret


def test_a_ca_round_trips_through_its_secret_without_keys_of_previous_cas() -> None:
    first = pki.create("fedjob.local", NOW, AGE)
    introduced = pki.introduce(first, pki.new_signer("fedjob.local", NOW, AGE))
    signing = pki.sign(introduced)
    stable = pki.drop(signing)
    for phase, made in (("Stable", first), ("Introduced", introduced), ("Signing", signing), ("Stable", stable)):
        raw = pki.to_secret(made, "system")
        again = pki.from_secret(raw, "fedjob.local")
        assert again.trust == made.trust
        assert pki.authorities(raw, again).phase == phase
    data = pki.to_secret(signing, "system")["data"]
    old_key = pki.to_secret(first, "system")["data"]["tls.key"]
    assert old_key not in data.values()
    assert set(data) == {"tls.key", "tls.crt", "ca.crt", "previous.crt"}
    assert "PrivateKey" not in repr(introduced)
    assert signing.trust.issuer != first.trust.issuer
    assert introduced.trust.issuer == first.trust.issuer


def test_each_step_is_recorded_in_the_secret() -> None:
    raw = pki.to_secret(pki.create("fedjob.local", NOW, AGE), "system")
    notes = {names.ROTATE_ANNOTATION: "2030", "team/note": "ours"}
    raw["metadata"] |= {"resourceVersion": "7", "managedFields": [], "annotations": notes}
    signer = pki.new_signer("fedjob.local", NOW, AGE)
    seen = []
    for move in (Move.INTRODUCE, Move.FOLLOWED, Move.SIGN, Move.FOLLOWED, Move.DROP):
        raw = stepped(raw, pki.from_secret(raw, "fedjob.local"), move, NOW, signer)
        found = pki.authorities(raw, pki.from_secret(raw, "fedjob.local"))
        seen.append((found.phase, found.followed_since))
        assert (found.asked, found.answered) == ("2030", "2030")
        assert raw["metadata"]["annotations"]["team/note"] == "ours"
        assert raw["metadata"]["resourceVersion"] == "7"
        assert "managedFields" not in raw["metadata"]
    introduced, signing = ("Introduced", "Signing")
    assert seen == [(introduced, None), (introduced, NOW), (signing, None), (signing, NOW), ("Stable", None)]


def test_a_step_preserves_the_rest_of_the_secret() -> None:
    made = pki.create("fedjob.local", NOW, AGE)
    raw = pki.to_secret(made, "system")
    signer = pki.new_signer("fedjob.local", NOW, AGE)
    noted = {names.FOLLOWED_ANNOTATION: "2030-01-01T00:00:00.000000Z"}
    metadata = {**raw["metadata"], "annotations": raw["metadata"]["annotations"] | noted}
    assert stepped(raw, made, Move.FOLLOWED, NOW) == {**raw, "metadata": metadata}
    introduced = stepped({**raw, "metadata": metadata}, made, Move.INTRODUCE, NOW, signer)
    assert introduced["metadata"] == {
        **metadata,
        "annotations": raw["metadata"]["annotations"] | {names.ROTATED_ANNOTATION: ""},
    }
    following = pki.from_secret(introduced, "fedjob.local").next
    assert following is not None
    assert following.certificate == signer.certificate


def test_a_next_ca_with_a_foreign_key_is_rejected() -> None:
    made = pki.introduce(pki.create("fedjob.local", NOW, AGE), pki.new_signer("fedjob.local", NOW, AGE))
    raw = pki.to_secret(made, "system")
    raw["data"]["next.key"] = raw["data"]["tls.key"]
    with pytest.raises(ValueError, match="holds no valid CA"):
        pki.from_secret(raw, "fedjob.local")


def test_issuers_with_equal_names_are_told_apart() -> None:
    introduced = pki.introduce(pki.create("fedjob.local", NOW, AGE), pki.new_signer("fedjob.local", NOW, AGE))
    signing = pki.sign(introduced)
    manifest = {"metadata": {"name": "s", "namespace": "n"}}
    for made in (introduced, signing):
        secret, present = certified(Issue(manifest, "uid-1", "a", (), LIFE), made, NOW)
        assert present.issuer == made.trust.issuer
        assert present.bundle == made.trust.digest
        held = {key: base64.b64decode(value) for key, value in secret["data"].items()}
        credentials = certificates.Credentials(held["tls.key"], held["tls.crt"], held["ca.crt"])
        assert certificates.problems(credentials, NOW, spiffe.Identity("fedjob.local", "uid-1", "a")) == []
        assert held["ca.crt"].count(b"BEGIN CERTIFICATE") == 2
    assert introduced.current.certificate.subject == signing.current.certificate.subject
    assert introduced.current.certificate.public_bytes(Encoding.PEM) in signing.bundle


def test_every_phase_is_listed() -> None:
    assert {a.phase for a in (Authorities(YOUNG), INTRODUCED, SIGNING)} == set(PHASES)
