"""Random numbers from the operating system: their distribution, and that nothing repeats them."""

from __future__ import annotations

import math
import os

import numpy as np
import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from fedjob.privacy.differential_privacy import noise

COUNT = 200_001
MOST = 2**64 - 1


def distance(sample, cdf):
    """Return the Kolmogorov-Smirnov statistic times the root of the size; it exceeds 3.3 once in 10^9."""
    return np.abs(np.vectorize(cdf)(np.sort(sample)) - np.arange(len(sample)) / len(sample)).max() * len(sample) ** 0.5


def with_words(monkeypatch, *words):
    given = iter(words)
    monkeypatch.setattr(noise, "_words", lambda count: np.full(count, next(given), np.uint64))


def test_the_numbers_have_their_distributions_and_are_uncorrelated():
    normal, flat = noise.gaussian(COUNT), noise.uniform(COUNT)
    assert (normal.shape, normal.dtype, flat.shape, flat.dtype) == ((COUNT,), "f8") * 2
    assert distance(normal, lambda x: (1 + math.erf(x / 2**0.5)) / 2) < 3.3
    assert distance(flat, float) < 3.3
    halves = normal[: COUNT // 2], normal[COUNT // 2 + 1 :]
    assert max(abs(np.corrcoef(*(each**power for each in halves))[0, 1]) for power in (1, 2)) < 0.02
    assert [len(noise.gaussian(count)) for count in range(4)] == [0, 1, 2, 3]


def test_each_call_takes_a_new_aes_256_key_from_the_operating_system(monkeypatch):
    keys, urandom = [], os.urandom
    monkeypatch.setattr(os, "urandom", lambda size: keys.append(urandom(size)) or keys[-1])
    drawn = [noise.uniform(4) for _ in range(2)]
    for key, numbers in zip(keys, drawn, strict=True):
        stream = Cipher(algorithms.AES256(key), modes.CTR(bytes(16))).encryptor().update(bytes(32))
        assert (numbers * 2**53).tolist() == [word >> 11 for word in np.frombuffer(stream, "<u8").tolist()]


@pytest.mark.filterwarnings("ignore:.*fork")
def test_a_forked_process_draws_other_numbers():
    noise.gaussian(1)
    read, write = os.pipe()
    if not (child := os.fork()):
        os.write(write, noise.gaussian(4).tobytes())
        os._exit(0)
    theirs = np.frombuffer(os.read(read, 32))
    os.waitpid(child, 0)
    os.close(read)
    os.close(write)
    assert (theirs != noise.gaussian(4)).all()


@pytest.mark.parametrize(
    ("high", "low", "uniform"),
    [(0, 0, 2.0**-129), (0, 3, 3.5 * 2.0**-128), (1, 2**63, 1.5 * 2.0**-64), (MOST, MOST, 1)],
)
def test_the_radius_takes_128_bits_and_is_finite_at_both_ends(monkeypatch, high, low, uniform):
    with_words(monkeypatch, high, low, 0)
    assert noise.gaussian(2).tolist() == pytest.approx([math.sqrt(-2 * math.log(uniform)), 0])


def test_a_uniform_number_is_below_one(monkeypatch):
    with_words(monkeypatch, MOST)
    assert noise.uniform(1)[0] == 1 - 2.0**-53


def test_noised_values_have_the_asked_deviation_and_lie_on_a_grid_of_sigma_alone():
    found = noise.noised(np.full((400, 250), 0.1, "f4"), 3.0)
    assert (found.shape, found.dtype) == ((400, 250), "f8")
    assert (found.std(), found.mean()) == (pytest.approx(3, rel=0.02), pytest.approx(0.1, abs=0.06))
    steps = found * 2**18
    assert ((steps % 1).any(), (steps % 2).any()) == (False, True)


def test_the_noise_is_added_in_float64_and_a_zero_has_no_sign(monkeypatch):
    monkeypatch.setattr(noise, "gaussian", lambda count: np.full(count, 0.5))
    assert noise.noised([2.0**30 + 1], 2.0).tolist() == [2.0**30 + 2]
    assert not np.signbit(noise.noised([-1 - 1e-9], 2.0))
