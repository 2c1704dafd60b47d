"""Whose key gets a certificate: the first to use a join code, once approved, and then the next of its chain."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedjob.api import SiteSpec
from fedjob.api.v1alpha1.site import Enrolment
from fedjob_operator.controllers.federatedsite.enrolment import (
    RECOVERY,
    Decision,
    Peer,
    certified,
    enrol,
)
from fedjob_operator.controllers.federatedsite.enrolment import admit as admitted
from fedjob_operator.controllers.federatedsite.enrolment import renew as renewed

NOW = datetime(2030, 1, 1, tzinfo=UTC)
LIFE = timedelta(days=7)
CODE, OTHER_CODE = "c" * 64, "d" * 64
A, B, C = (letter * 64 for letter in "ab9")
HERE, ELSEWHERE = "uid-here", "uid-elsewhere"
FRESH = Enrolment()


def spec(*, approved: bool = True, key: str | None = A, code: str = CODE, days: int = 2, **more: Any) -> SiteSpec:
    invitation = {"secretDigest": code, "expiresAt": f"2030-01-{days:02}T00:00:00Z"}
    remote = {"invitation": invitation, **({"approvedKey": key} if key else {})}
    return SiteSpec.model_validate({"type": "Remote", "approved": approved, "remote": remote, **more})


CREATED = NOW - timedelta(days=1)


def admit(given: SiteSpec, known: Enrolment, who: Peer, cluster: str, now: datetime) -> Decision:
    return admitted(given, known, who, cluster, CREATED, now)


def renew(given: SiteSpec, known: Enrolment, who: Peer, key: str, cluster: str, now: datetime) -> Decision:
    return renewed(given, known, who, key, cluster, CREATED, now)


def peer(key: str, begin: datetime = NOW) -> Peer:
    return Peer(key, begin, begin + LIFE)


def enrolled(key: str = A) -> Enrolment:
    found = enrol(spec(key=key), FRESH, CODE, key, HERE, NOW)
    assert found.granted
    return certified(found.enrolment, peer(key))


def test_a_code_is_bound_to_the_first_key_and_the_hub_approves_this_key() -> None:
    asked = enrol(spec(approved=False, key=None), FRESH, CODE, A, HERE, NOW)
    assert (asked.reason, asked.enrolment.requested_key) == ("NeedsApproval", A)
    thief = enrol(spec(key=A), asked.enrolment, CODE, B, HERE, NOW)
    assert (thief.reason, thief.enrolment.requested_key, thief.enrolment.other_key) == ("CodeUsed", A, B)
    assert enrol(spec(approved=False, key=A), asked.enrolment, CODE, A, HERE, NOW).reason == "NeedsApproval"
    assert enrol(spec(key=B), asked.enrolment, CODE, A, HERE, NOW).reason == "NeedsApproval", "another key is approved"
    assert enrol(spec(key=A), thief.enrolment, CODE, A, HERE, NOW).granted


@pytest.mark.parametrize(
    ("given_spec", "code", "now", "reason"),
    [
        (spec(), OTHER_CODE, NOW, "InvalidCode"),
        (SiteSpec.model_validate({"type": "Remote"}), CODE, NOW, "InvalidCode"),
        (SiteSpec(approved=True), CODE, NOW, "InvalidCode"),
        (spec(), CODE, NOW + timedelta(days=1), "CodeExpired"),
    ],
)
def test_other_codes_and_expired_ones_get_nothing(given_spec: SiteSpec, code: str, now: datetime, reason: str) -> None:
    found = enrol(given_spec, FRESH, code, A, HERE, now)
    assert (found.reason, found.enrolment) == (reason, FRESH)


def test_an_approval_may_come_after_the_code_has_expired() -> None:
    asked = enrol(spec(key=None), FRESH, CODE, A, HERE, NOW)
    assert enrol(spec(), asked.enrolment, CODE, A, HERE, NOW + timedelta(days=9)).granted


def test_a_lost_reply_is_repeated_and_a_second_key_of_the_same_identity_is_a_fork() -> None:
    known, later = enrolled(), NOW + timedelta(days=5)
    first = renew(spec(), known, peer(A), B, HERE, later)
    assert first.granted
    known = certified(first.enrolment, peer(B, later), A)
    assert renew(spec(), known, peer(A), B, HERE, later).granted, "the reply was lost"
    assert admit(spec(), known, peer(A), HERE, later).reason == "Superseded", "only the new certificate may call"
    assert admit(spec(), known, peer(B, later), HERE, later).granted
    forked = renew(spec(), known, peer(A), C, HERE, later)
    assert (forked.reason, forked.enrolment.forked_key) == ("IdentityForked", C)
    for key, begin in ((A, NOW), (B, later)):
        assert admit(spec(), forked.enrolment, peer(key, begin), HERE, later).reason == "IdentityForked"
    invited = spec(code=OTHER_CODE, key=C, days=9)
    again = enrol(invited, forked.enrolment, OTHER_CODE, C, HERE, later)
    assert again.granted
    assert admit(invited, certified(again.enrolment, peer(C, later)), peer(C, later), HERE, later).granted


def test_a_used_code_is_of_no_use_after_the_first_renewal() -> None:
    known = certified(enrolled(), peer(B, NOW + timedelta(days=5)), A)
    assert enrol(spec(), known, CODE, A, HERE, NOW + timedelta(days=5)).reason == "CodeUsed"


def test_an_identity_works_in_one_namespace_only() -> None:
    known = enrolled()
    for found in (
        admit(spec(), known, peer(A), ELSEWHERE, NOW),
        renew(spec(), known, peer(A), B, ELSEWHERE, NOW),
        enrol(spec(), known, CODE, A, ELSEWHERE, NOW),
    ):
        assert (found.reason, found.enrolment) == ("ClusterMismatch", known)


def test_a_withdrawn_approval_ends_everything_at_once() -> None:
    known, revoked = enrolled(), spec(approved=False)
    assert admit(revoked, known, peer(A), HERE, NOW).reason == "NotApproved"
    assert renew(revoked, known, peer(A), B, HERE, NOW).reason == "NotApproved"
    assert enrol(revoked, known, CODE, A, HERE, NOW).reason == "NeedsApproval"


def test_the_approval_of_a_new_key_does_not_let_the_revoked_one_in() -> None:
    known = enrol(spec(approved=False, code=OTHER_CODE), enrolled(), OTHER_CODE, C, HERE, NOW).enrolment
    approved = spec(code=OTHER_CODE, key=C)
    assert admit(approved, known, peer(A), HERE, NOW).reason == "NotApproved"
    assert renew(approved, known, peer(A), B, HERE, NOW).reason == "NotApproved"
    assert enrol(approved, known, OTHER_CODE, C, HERE, NOW).granted


def test_an_expired_certificate_recovers_for_a_month() -> None:
    known, end = enrolled(), NOW + LIFE
    assert renew(spec(), known, peer(A), B, HERE, end + RECOVERY - timedelta(seconds=1)).granted
    assert renew(spec(), known, peer(A), B, HERE, end + RECOVERY).reason == "CertificateExpired"


def test_a_hub_restored_from_an_old_backup_adopts_the_newer_certificate() -> None:
    """TLS has verified that the hub's CA signed it."""
    old, later = enrolled(), NOW + timedelta(days=5)
    found = admit(spec(), old, peer(B, later), HERE, later)
    assert found.granted
    assert (found.enrolment.key, found.enrolment.cluster_uid) == (B, HERE)
    assert admit(spec(), found.enrolment, peer(B, later), HERE, later).granted
    assert admit(spec(), found.enrolment, peer(A), HERE, later).reason == "Superseded"
    assert admit(spec(), FRESH, peer(B, later), HERE, later).granted, "the enrolment itself is missing"


@given(st.lists(st.sampled_from(["renew", "lost", "copy"]), max_size=12))
def test_two_installations_with_one_identity_never_both_stay_connected(events: list[str]) -> None:
    """The original may lose replies. Once a copy of its Secret has renewed as well, neither is admitted."""
    known, now = enrolled(), NOW
    own, stolen, number, forked = peer(A), peer(A), 0, False
    copied_from = A
    for event in events:
        now += timedelta(days=1)
        number += 1
        key = f"{number:064x}"
        who = stolen if event == "copy" else own
        found: Decision = renew(spec(), known, who, key, HERE, now)
        forked = forked or found.reason == "IdentityForked"
        known = found.enrolment
        if not found.granted:
            continue
        made = peer(key, now)
        known = certified(known, made, who.key)
        if event == "lost":  # it repeats its request with the same key
            again = renew(spec(), known, who, key, HERE, now)
            assert again.granted
        if event == "copy":
            stolen = made
        else:
            own = made
        copied_from = who.key
    assert copied_from
    both = [admit(spec(), known, who, HERE, now).granted for who in {own, stolen}]
    assert both.count(True) <= 1
    if forked:
        assert not any(both)


def test_a_thief_who_renews_first_is_found_out_by_the_next_renewal_of_the_site() -> None:
    """Also if the thief has renewed several times: the site's key is then older than the previous one."""
    known, now = enrolled(), NOW
    for number in range(3):
        now += timedelta(hours=1)
        key, before = f"{number:064x}", known.key
        found = renew(spec(), known, peer(str(before), now - timedelta(hours=1)), key, HERE, now)
        assert found.granted
        known = certified(found.enrolment, peer(key, now), before)
    assert renew(spec(), known, peer(A), B, HERE, now).reason == "IdentityForked"


def test_a_site_that_moves_is_not_disturbed_by_its_former_installation() -> None:
    known, later = enrolled(), NOW + timedelta(days=1)
    invited = spec(code=OTHER_CODE, key=None, days=9)
    known = enrol(invited, known, OTHER_CODE, C, ELSEWHERE, later).enrolment
    known = certified(renew(invited, known, peer(A), B, HERE, later).enrolment, peer(B, later), A)
    assert known.requested_key == C, "a renewal does not cancel the new code"
    found = enrol(spec(code=OTHER_CODE, key=C, days=9), known, OTHER_CODE, C, ELSEWHERE, later)
    assert found.granted
    moved = certified(found.enrolment, peer(C, later + timedelta(hours=1)))
    assert (
        renewed(spec(), moved, peer(B, later), A, ELSEWHERE, CREATED, later + timedelta(days=2)).reason == "Superseded"
    )


def test_a_site_that_was_registered_anew_returns_only_with_its_keys_approval() -> None:
    """Its former registration was deleted, perhaps to exclude it. The hub knows no certificate of it."""
    since = NOW + timedelta(days=1)
    found = admitted(spec(key=None), FRESH, peer(A), HERE, since, since)
    assert (found.reason, found.enrolment.requested_key) == ("NeedsApproval", A)
    assert admitted(spec(key=A), found.enrolment, peer(A), HERE, since, since).granted


@pytest.mark.security
def test_a_former_installation_does_not_displace_the_key_that_has_used_the_code() -> None:
    since = NOW + timedelta(days=1)
    known = enrol(spec(key=None), FRESH, CODE, C, ELSEWHERE, NOW).enrolment
    for key in (None, C):
        for found in (
            admitted(spec(key=key), known, peer(A), HERE, since, since),
            renewed(spec(key=key), known, peer(A), B, HERE, since, since),
        ):
            assert (found.reason, found.enrolment) == ("NotApproved", known)


@pytest.mark.security
@given(st.lists(st.sampled_from(["invite", "approve", "fetch", "revoke", "call"]), max_size=12), st.booleans())
def test_a_revoked_key_returns_only_by_its_own_approval(events: list[str], has_renewed: bool) -> None:
    known, old = enrolled(), peer(A)
    if has_renewed:
        old = peer(B, NOW + timedelta(hours=1))
        known = certified(known, old, A)
    now, approved, approved_key, code, key = NOW + timedelta(hours=2), False, A, CODE, ""
    for number, event in enumerate(["invite", *events, "call"]):
        if event == "invite":
            code = key = f"{number:064x}"
        elif event in ("approve", "revoke"):
            approved, approved_key = (True, key) if event == "approve" else (False, approved_key)
        present = spec(approved=approved, key=approved_key, code=code)
        if event in ("invite", "fetch"):
            found = enrol(present, known, code, key, HERE, now)
            known = certified(found.enrolment, peer(key, now)) if found.granted else found.enrolment
        elif event == "call":
            for found in (admit(present, known, old, HERE, now), renew(present, known, old, C, HERE, now)):
                assert (found.granted, found.enrolment) == (False, known)
    if known.not_before != "2030-01-01T02:00:00Z":  # no successor has a certificate
        assert admit(spec(key=old.key, code=code), known, old, HERE, now).granted


def test_a_used_code_causes_one_write_at_most() -> None:
    known = enrol(spec(), enrolled(), CODE, B, HERE, NOW).enrolment
    assert enrol(spec(), known, CODE, C, HERE, NOW).enrolment == known
