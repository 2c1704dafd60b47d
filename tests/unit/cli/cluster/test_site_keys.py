"""The keys that `fedjob site approve` accepts."""

import pytest

from fedjob.cli.cluster.site import keys_of, named_key
from fedjob.cluster.errors import ClusterError

ENROLLED, PENDING, OTHER = (letter * 64 for letter in "abc")
KEYS = keys_of({"status": {"enrolment": {"key": ENROLLED, "requestedKey": PENDING, "otherKey": OTHER}}})


@pytest.mark.parametrize("key", [ENROLLED, PENDING])
def test_a_revoked_key_can_be_approved_while_another_waits(key):
    assert named_key("north", KEYS, key[:12].upper()) == key


@pytest.mark.security
@pytest.mark.parametrize(
    ("digits", "why"), [(OTHER, f"another key, {PENDING}"), (PENDING[:11], "at least the first 12")]
)
def test_another_key_or_too_few_digits_approve_nothing(digits, why):
    with pytest.raises(ClusterError, match=why):
        named_key("north", KEYS, digits)


def test_each_key_is_offered_once():
    assert keys_of({"status": {"enrolment": {"key": ENROLLED, "requestedKey": ENROLLED}}}) == [ENROLLED]
    assert keys_of({}) == []
