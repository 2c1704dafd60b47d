"""Secret sharing."""

import itertools
import random

import pytest

from fedjob.privacy.secure_aggregation.shamir import PRIME, secret, share


def test_a_share_is_the_polynomial_at_its_holder():
    assert [share([7, 3, 2], holder) for holder in (1, 2, 3)] == [12, 21, 34]
    assert share([PRIME - 1, 2], 1) == 1


@pytest.mark.parametrize("threshold", [1, 2, 3, 4])
def test_any_threshold_of_shares_gives_the_secret_and_fewer_do_not(threshold):
    draw = random.Random(threshold)
    coefficients = [draw.randrange(PRIME) for _ in range(threshold)]
    for count in range(1, 6):
        for holders in itertools.combinations(range(1, 6), count):
            found = secret({holder: share(coefficients, holder) for holder in holders})
            assert (found == coefficients[0]) == (count >= threshold)
