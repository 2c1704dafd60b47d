"""A site's record of its trainings."""

from __future__ import annotations

import pytest

from fedjob.api.accounting import epsilon
from fedjob.privacy.differential_privacy.settings import mechanism, noise_of
from fedjob.privacy.differential_privacy.spending import FrozenUpdate, Spending, decoded
from harness.noised import privacy

NOISE = noise_of(privacy(unit="Record"), 3, 640)


def test_trainings_add_up_by_their_noise():
    frozen = FrozenUpdate(round=0, base="b", header="{}", update="u")
    spent = Spending(frozen=frozen).after(NOISE, 0).after(NOISE, 4).after(NOISE, 5)
    assert spent == Spending(mechanisms=[mechanism(NOISE, 3)], trainings=3, next_round=6, frozen=frozen)
    again = spent.after(NOISE, 2)
    assert (again.next_round, again.irregular, again.after(NOISE, 6).irregular) == (6, True, True)
    assert spent.after(NOISE, 5).irregular
    for change in ({"multiplier": 9.0}, {"sample_rate": 0.5}):
        other = NOISE.model_copy(update=change)
        mixed = spent.after(other, 6).after(NOISE, 7)
        assert (mixed.mechanisms, mixed.irregular) == ((mechanism(other, 1), mechanism(NOISE, 4)), True)


def test_a_site_trains_until_it_reaches_the_job_s_epsilon_or_its_rounds():
    twice = Spending().after(NOISE, 0).after(NOISE, 1)
    exact = NOISE.model_copy(update={"epsilon": epsilon([mechanism(NOISE, 3)], NOISE.delta)})
    assert twice.objection(NOISE, 3) == twice.objection(exact, 3) == ""
    assert twice.objection(NOISE, 2).startswith("BudgetSpent: this site has trained 2 times")
    assert twice.after(NOISE, 2).objection(NOISE, 9) == (
        "BudgetSpent: this site has trained 3 times, and once more would exceed epsilon 8 "
        "(spec.privacy.differential); only a new job can train further"
    )


def test_any_change_to_the_file_is_noticed():
    spent = Spending().after(NOISE, 0)
    data = spent.encoded()
    assert decoded(data) == spent
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]):
            with pytest.raises(ValueError, match=r"^its checksum does not match$"):
                decoded(damaged)
