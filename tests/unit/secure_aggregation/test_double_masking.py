"""Masks, rosters and shares, without a server."""

import hashlib
import itertools
from dataclasses import fields, replace

import numpy as np
import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from fedjob.api.config import Masking
from fedjob.privacy.secure_aggregation import masks
from fedjob.privacy.secure_aggregation.double_masking import Participant, self_seeds
from fedjob.privacy.secure_aggregation.fixed_point import Scale
from fedjob.privacy.secure_aggregation.roster import (
    Frozen,
    Member,
    Roster,
    objection,
    objection_to_mask,
    read,
    shares,
    to_json,
)
from fedjob.tensors.tree import in_memory
from fedjob.trust.security import cards
from fedjob.trust.security.sealing import Untrusted

KEYS = {site: site.encode() * 32 for site in "abcde"}
MEMBERS = tuple(
    Member(site, f"{at:064x}", cards.unsigned(site, "job", key).key, at + 1.0)
    for at, (site, key) in enumerate(KEYS.items())
)
ROSTER = Roster("job", 2, tuple("abcde"), 3, "0" * 64, MEMBERS[:4], (Scale("w", 6, 32, 0),))
BOUNDS = Masking(threshold=3, least_sites=3)
OWN = Frozen(MEMBERS[1].update, ROSTER.model, MEMBERS[1].key, "", (2,))


def values(tree):
    return {spec.name: tree.read(spec, 0, spec.count).tolist() for spec in tree.layout.specs}


def participants(roster=ROSTER):
    return {site: Participant(roster, site, KEYS[site]) for site in roster.by_site}


def opened_shares(members):
    sealed = {site: member.sealed_shares() for site, member in members.items()}
    return {site: m.opened_shares({owner: sealed[owner][site] for owner in sealed}) for site, m in members.items()}


def test_a_mask_is_the_aes_stream_of_its_tensor_at_any_offset():
    seed, zeros = bytes(range(32)), in_memory({"b": np.zeros(11, np.int32), "a": np.zeros(7, np.int64)})
    added, subtracted = masks.masked(zeros, [seed], ()), masks.masked(zeros, (), [seed])
    for number, name in enumerate("ab"):
        spec = zeros.layout.by_name[name]
        cipher = Cipher(algorithms.AES(seed), modes.CTR((number << 64).to_bytes(16))).encryptor()
        stream = np.frombuffer(cipher.update(bytes(spec.stop - spec.start)), np.int32 if number else np.int64)
        for start, stop in itertools.combinations(range(spec.count + 1), 2):
            assert added.read(spec, start, stop).tolist() == stream[start:stop].tolist()
        assert subtracted.read(spec, 0, spec.count).tolist() == (-stream).tolist()


def test_any_threshold_of_members_opens_the_exact_sum_of_int64_and_fewer_do_not():
    members, draw = participants(), np.random.default_rng(0)
    counts = {s: {"g": draw.integers(-(2**60), 2**60, 9), "n": draw.integers(0, 99, 5, np.int32)} for s in members}
    uploads = [member.masked(in_memory(counts[site])) for site, member in members.items()]
    expected = {name: sum(each[name] for each in counts.values()).tolist() for name in "gn"}
    held = opened_shares(members)
    for holders in (h for count in (2, 3, 4) for h in itertools.combinations(members, count)):
        seeds = self_seeds(ROSTER, {site: held[site] for site in holders})
        assert (values(masks.opened(uploads, seeds)) == expected) == (len(holders) >= 3)


def test_with_all_self_seeds_no_part_of_a_roster_opens():
    members, zeros = participants(), in_memory({"w": np.zeros(4, np.int64)})
    uploads = [member.masked(zeros) for member in members.values()]
    seeds = self_seeds(ROSTER, opened_shares(members))
    for part in (p for count in (1, 2, 3) for p in itertools.combinations(range(4), count)):
        assert all(values(masks.opened([uploads[at] for at in part], [seeds[at] for at in part]))["w"])


def test_masks_and_shares_stay_the_same_in_every_version():
    """Sites of one job may run different images."""
    member = participants()["b"]
    assert ROSTER.digest.hex()[:16] == "16dc08a6d0e87d3f"
    assert values(member.masked(in_memory({"w": np.zeros(1, np.int64)}))) == {"w": [8136620030313940145]}
    assert hashlib.sha256(opened_shares(participants())["c"]["b"]).hexdigest()[:16] == "1b715ddfa8c04547"
    assert member.sealed_shares()["c"][40:56].hex() == "0b13100efc4c2712e13eff8619ffbe09"
    assert "private" not in repr(member)


CHANGES = {
    "job": "other", "round": 3, "sample": tuple("abcd"), "threshold": 4, "model": "1" * 64,
    "members": (replace(MEMBERS[0], update="f" * 64), *MEMBERS[1:4]), "scales": (Scale("w", 6, 32, 1),),
}  # fmt: skip


@pytest.mark.parametrize("name", [each.name for each in fields(Roster)])
def test_every_field_of_a_roster_changes_all_masks_and_voids_the_shares(name):
    other, zeros = replace(ROSTER, **{name: CHANGES[name]}), in_memory({"w": np.zeros(2, np.int64)})

    def masks_of(roster):
        members = participants(roster)
        seed = self_seeds(roster, opened_shares(members))[1]
        return seed, values(masks.opened([members["b"].masked(zeros)], [seed]))

    assert all(one != two for one, two in zip(masks_of(ROSTER), masks_of(other), strict=True))
    sealed = {site: member.sealed_shares()["b"] for site, member in participants().items()}
    with pytest.raises(Untrusted):
        participants(other)["b"].opened_shares(sealed)


def test_a_member_opens_only_with_a_share_of_every_member_made_for_itself():
    members = participants()
    sealed = {site: member.sealed_shares() for site, member in members.items()}
    own = {owner: sealed[owner]["b"] for owner in sealed}
    for wrong in (
        {k: v for k, v in own.items() if k != "d"},
        own | {"d": sealed["d"]["c"]},
        own | {"d": sealed["b"]["d"]},
    ):
        with pytest.raises(Untrusted):
            members["b"].opened_shares(wrong)


def test_shares_of_the_weight_sum_to_one_without_overflow():
    assert [ROSTER.share(site) for site in "abcd"] == pytest.approx([0.1, 0.2, 0.3, 0.4], rel=1e-15)
    assert shares([1.5e308, 1.5e308]) == [0.5, 0.5]


@pytest.mark.parametrize(
    ("change", "min_sites", "why"),
    [
        ({}, 4, ""),
        ({"members": MEMBERS[:3]}, 1, ""),
        ({"job": "other"}, 1, "it is of another job"),
        ({"threshold": 2}, 1, "it has another sample or threshold than 3 of a, b, c, d, e"),
        ({"sample": tuple("abcd")}, 1, "it has another sample or threshold than 3 of a, b, c, d, e"),
        *(
            ({"members": members}, 1, "its members are not sites of the sample, in order and each once")
            for members in (MEMBERS[::-1], (*MEMBERS[:2], MEMBERS[1]), (*MEMBERS[:2], replace(MEMBERS[2], site="z")))
        ),
        ({"members": (*MEMBERS[:2], replace(MEMBERS[2], key=MEMBERS[0].key))}, 1, "two members have the same key"),
        ({"members": MEMBERS[2:]}, 1, "this site is no member"),
        ({"members": MEMBERS[:2]}, 1, "it has 2 members, expected at least 3"),
        ({}, 5, "it has 4 members, expected at least 5"),
    ],
)
def test_a_site_checks_a_roster_against_its_own_configuration(change, min_sites, why):
    assert objection(replace(ROSTER, **change), "b", "job", list("abcde"), BOUNDS, min_sites) == why


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({}, ""),
        ({"scales": (Scale("w", 6, 32, 1024),)}, ""),
        ({"model": "1" * 64}, "it is of another model than this site has trained"),
        ({"members": (MEMBERS[0], replace(MEMBERS[1], weight=9.0), *MEMBERS[2:])}, "it gives this site another weight"),
        ({"scales": (Scale("w", 5, 32, 0),)}, "it has other tensors than the update"),
        ({"scales": (Scale("w", 6, 32, -1),)}, "the update does not fit its scales"),
        ({"scales": (Scale("w", 6, 32, 1025),)}, "the update does not fit its scales"),
    ],
)
def test_a_site_checks_a_roster_against_its_update(change, why):
    assert objection_to_mask(replace(ROSTER, **change), "b", OWN, 2.0, {"w": 6}) == why


def test_a_tensor_that_no_site_has_changed_has_the_least_scale():
    roster = replace(ROSTER, scales=(Scale("w", 6, 32, -900),))
    assert objection_to_mask(roster, "b", replace(OWN, exponents=(-900,)), 2.0, {"w": 6}) == ""


def test_a_roster_is_read_as_it_was_written():
    assert read(Roster, to_json(ROSTER)) == ROSTER
    assert to_json({"b": 1, "a": 2}) == b'{"a": 2, "b": 1}'


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (b'{"job"', b'["job"', "^JSON: Invalid JSON"),
        (b'"weight": 1.0', b'"weight": 0', r"^members\.0\.weight: Input should be greater than 0$"),
        (b'"weight": 1.0', b'"weight": Infinity', r"^members\.0\.weight: "),
        (b'"round": 2', b'"round": "2"', "^round: "),
        (b'"model": "00', b'"model": "/.', "^model: "),
        (b"6, 32", b"6, 16", r"^scales\.0\.2: "),
    ],
)
def test_a_malformed_roster_is_refused_with_its_field(old, new, why):
    with pytest.raises(ValueError, match=why):
        read(Roster, to_json(ROSTER).replace(old, new))


def test_an_error_quotes_little_of_a_stranger():
    with pytest.raises(ValueError, match=r"^x{80}: "):
        read(dict[str, str], to_json({"x": "", "x" * 999: 1}))


def test_weights_are_equal_only_if_all_are():
    equal = tuple(replace(member, weight=2.0) for member in MEMBERS)
    assert replace(ROSTER, members=equal).has_equal_weights
    assert not replace(ROSTER, members=(*equal[1:], MEMBERS[0])).has_equal_weights
