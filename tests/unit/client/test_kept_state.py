"""Which of the saved states a script gets back."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch

from fedjob.client.outbound import kept_state
from fedjob.transport.wire import wire_pb2 as wire


@pytest.mark.parametrize(
    ("saved", "counted", "found", "left"),
    [
        ([], 3, None, []),
        ([0, 1, 2], 3, 2, [1, 2]),
        ([0, 1, 2], 2, 1, [0, 1]),  # the result of round 2 did not count
        ([4], 3, None, []),
        ([0, 5], 5, 0, [0]),  # the site was not in the rounds between
    ],
)
def test_the_state_of_the_last_result_that_counted(
    saved: list[int], counted: int, found: int | None, left: list[int], tmp_path: Path
) -> None:
    for number in saved:
        kept_state.save(tmp_path, wire.Key(round=number), {"c": torch.full((2,), float(number))})
    state = kept_state.load(tmp_path, counted)
    assert (None if state is None else state["c"].tolist()) == (None if found is None else [found] * 2)
    assert sorted(int(path.name[5:11]) for path in tmp_path.iterdir()) == left


def test_large_states_come_back_as_they_were(tmp_path: Path) -> None:
    state = {"a": np.arange(700_000, dtype=np.float64), "b": {"c": np.int64(3)}}
    kept_state.save(tmp_path, wire.Key(), state)
    loaded = kept_state.load(tmp_path, 1)
    assert (loaded["a"] == state["a"]).all()
    assert loaded["b"] == {"c": 3}


def test_a_state_that_a_power_cut_has_damaged_gives_way_to_the_one_before(tmp_path: Path) -> None:
    for number in (0, 1):
        kept_state.save(tmp_path, wire.Key(round=number), {"c": np.full(3, number)})
    newest = max(tmp_path.iterdir())
    newest.write_bytes(newest.read_bytes()[:-8] + bytes(8))
    assert kept_state.load(tmp_path, 2)["c"].tolist() == [0, 0, 0]


def test_a_result_for_another_site_saves_nothing(tmp_path: Path) -> None:
    """The server does not count it, so that its state would never come back."""
    kept_state.save(tmp_path, wire.Key(sender=wire.Sender(site="b")), {"c": np.ones(1)})
    assert not list(tmp_path.iterdir())


def test_a_mapped_state_has_its_values_and_changes_to_them_stay_out_of_the_file(tmp_path, monkeypatch):
    monkeypatch.setattr(kept_state, "_MAPPED_BYTES", 0)
    tied = torch.arange(6.0).view(2, 3).t()
    state = {0: [tied, tied, torch.empty(0, 2), torch.ones(3).bfloat16()], "n": (np.arange(3, dtype=np.int8), 7, 0.5)}
    kept_state.save(tmp_path, wire.Key(round=0), state)
    first = kept_state.load(tmp_path, 1)
    first[0][0].add_(1)
    first["n"][0][:] = 0
    assert first[0][0] is first[0][1]
    torch.testing.assert_close(kept_state.load(tmp_path, 1), state, rtol=0, atol=0)
    assert kept_state.load(tmp_path, 0) is None  # deletes the file
    assert torch.equal(first[0][0], tied + 1)
