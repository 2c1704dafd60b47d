"""Stages of an update: what leaves a site, bit for bit."""

from __future__ import annotations

import math
from typing import Any

import ml_dtypes
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fedjob.api import Filter
from fedjob.client.filters import passed, stages
from fedjob.client.filters.clip import Clip
from fedjob.client.filters.difference import Difference
from fedjob.client.filters.rounding import Rounding
from fedjob.errors import LocalProtocolError
from fedjob.model import ParamsType
from fedjob.tensors.safetensors import flatten
from fedjob.tensors.tree import in_memory
from harness.sampling import count_examples
from unit.filters.leaving import outgoing

INF, NAN = np.inf, np.nan
FULL, DIFF = ParamsType.FULL, ParamsType.DIFF


def elements(encoder: Any, dtype: Any) -> Any:
    """All that is sent behind the header, as numbers of one dtype."""
    return np.frombuffer(bytes(encoder.read(encoder.layout.data_start, encoder.layout.size)), dtype)


def test_what_is_sent_as_it_is_is_not_made_anew() -> None:
    encoder = flatten({"w": np.ones(2, np.float32), "n": np.ones(2, np.int8)})
    assert outgoing(encoder, "Keep") is encoder
    assert outgoing(encoder, "F32") is encoder
    assert outgoing(encoder, "F16") is not encoder


@pytest.mark.parametrize("dtype", [np.float64, np.float32, np.float16, ml_dtypes.bfloat16])
def test_no_change_is_minus_zero_so_that_adding_it_leaves_every_bit(dtype: Any) -> None:
    values = np.array([1.0, -0.0, 0.0, INF, -INF, NAN]).astype(dtype)
    sent = elements(outgoing(flatten({"w": values}), "Keep", in_memory({"w": values})), dtype)
    assert sent.tobytes() == np.full(6, -0.0).astype(dtype).tobytes()


def test_a_difference_is_of_floats_that_were_received_in_the_same_shape() -> None:
    new = {"w": np.array([3.0, INF, 1.0]), "n": np.array([3]), "other": np.array([1.0, 2.0]), "mine": np.array([4.0])}
    base = in_memory({"w": np.array([1.0, 1.0, -INF]), "n": np.array([1]), "other": np.array([7.0])})
    encoder = outgoing(flatten(new), "Keep", base)
    sent = {spec.name: np.frombuffer(read(0, 8 * spec.count), "i8" if spec.name == "n" else "f8").tolist()
            for spec, read in encoder.sources}  # fmt: skip
    assert sent == {"w": [2.0, INF, INF], "n": [3], "other": [1.0, 2.0], "mine": [4.0]}


@pytest.mark.parametrize("dtype", [np.float64, np.float32])
def test_a_scripts_own_difference_is_no_change_only_where_nothing_finite_was_received(dtype: Any) -> None:
    base = in_memory({"w": np.array([INF, NAN, 1.0, -INF], dtype)})
    taken = flatten({"w": np.array([NAN, NAN, NAN, 2.0], dtype)})
    sent = elements(outgoing(taken, "Keep", base, DIFF), dtype)
    np.testing.assert_array_equal(sent, [-0.0, -0.0, NAN, 2.0])
    assert np.signbit(sent[:2]).all()
    fine = flatten({"w": np.array([1.0, -0.0, 0.0, 2.0], dtype)})
    sent = elements(outgoing(fine, "Keep", base, DIFF), dtype)
    assert sent.tobytes() == np.array([1.0, -0.0, 0.0, 2.0], dtype).tobytes()


def norm(values: Any) -> float:
    return math.sqrt(sum(float(v) ** 2 for v in np.ravel(values)))


@settings(max_examples=count_examples(60))
@given(
    st.lists(st.floats(-1e6, 1e6, width=32), min_size=1, max_size=40),
    st.floats(1e-3, 1e6),
)
def test_a_clipped_update_has_at_most_its_norm_and_its_direction(values: list[float], most: float) -> None:
    update = {"a": np.array(values[::2], np.float32), "b": np.array(values[1::2], np.float32), "n": np.arange(3)}
    encoder, left = passed(flatten(update), DIFF, in_memory(update), [Clip(most)])
    found = elements(encoder, np.uint8).tobytes()
    sent = {s.name: found[s.start : s.stop] for s in encoder.layout.specs}
    assert left.kind == DIFF
    assert sent["n"] == update["n"].tobytes()
    clipped = np.concatenate([np.frombuffer(sent[name], np.float32) for name in "ab"])
    whole = np.concatenate([update["a"], update["b"]])
    assert norm(clipped) <= most * 1.0001 or norm(whole) <= most
    factor = min(1.0, most / norm(whole)) if whole.any() else 1.0
    np.testing.assert_allclose(clipped, whole * factor, rtol=1e-5, atol=1e-30)
    if factor == 1.0:
        assert encoder.sources[0][1] is not None
        assert clipped.tobytes() == whole.tobytes()


def test_weights_cannot_be_clipped() -> None:
    with pytest.raises(
        LocalProtocolError, match=r"only a difference can be clipped: set spec\.model\.exchange\.params"
    ):
        passed(flatten({"w": np.ones(3)}), FULL, None, [Clip(1.0)])


def test_stages_apply_in_their_order() -> None:
    """The difference is clipped, and rounded once after that: towards zero, as 0.6016 and 0.8008 exceed the clip."""
    received = in_memory({"w": np.full(4, 10.0, np.float32)})
    update = flatten({"w": np.array([13.0, 14.0, 10.0, 10.0], np.float32)})
    sent, left = passed(update, FULL, received, [Difference(), Clip(1.0), Rounding("BF16")])
    assert left.kind == DIFF
    assert elements(sent, ml_dtypes.bfloat16).astype(float).tolist() == [0.59765625, 0.796875, 0.0, 0.0]


def test_a_job_names_its_filters() -> None:
    """Each filter has its stage, between the difference and the rounding."""
    assert stages([Filter(clip=2.0), Filter(clip=1.0)], "F16", differs=True) == [
        Difference(), Clip(2.0), Clip(1.0), Rounding("F16"),
    ]  # fmt: skip
    assert stages([], "Keep", differs=False) == [Rounding("Keep")]


@pytest.mark.filterwarnings("ignore:invalid value")
@pytest.mark.parametrize("odd", [NAN, INF])
def test_a_number_that_is_not_finite_lets_no_other_pass_the_clip(odd: float) -> None:
    """A server can choose a model that makes one number diverge, and read the update that it should refuse."""
    encoder, _ = passed(flatten({"w": np.array([odd, 30.0, -40.0])}), DIFF, None, [Clip(1.0)])
    np.testing.assert_array_equal(elements(encoder, np.float64), [NAN, 0.0, 0.0])
