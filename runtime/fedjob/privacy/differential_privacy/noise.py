"""Unpredictable and unrepeatable random numbers, for the noise and the batches of differential privacy.

Each call reads AES-256 in counter mode under a new key from the operating system. There is no state: no seed, fork or
restored checkpoint can repeat a number.

Floating-point noise has gaps, and the low bits of a sum can tell what was added to it (Mironov: On Significance of the
Least Significant Bits for Differential Privacy, 2012). `noised` therefore adds in float64 and rounds to a grid that
depends on sigma alone, with about 2^30 possible values of the noise in each step. That is a mitigation, not a proof.
"""

from __future__ import annotations

import math
import os

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import ArrayLike, NDArray

_GRID_BITS = 20  # a step of the grid is at most sigma / 2^19


def uniform(count: int) -> NDArray[np.float64]:
    """Return independent numbers that are uniform on [0, 1), each of 53 random bits."""
    return (_words(count) >> np.uint64(11)).astype(np.float64) * 2.0**-53


def gaussian(count: int) -> NDArray[np.float64]:
    """Return independent standard normal numbers, by the Box-Muller transform.

    A radius takes 128 random bits, so the tails reach 13.3 standard deviations; what lies beyond has probability 1e-39.
    """
    pairs = (count + 1) // 2
    above_zero = (_words(pairs) + (_words(pairs) + 0.5) * 2.0**-64) * 2.0**-64
    radius, angle = np.sqrt(-2 * np.log(above_zero)), uniform(pairs) * math.tau
    return np.concatenate((radius * np.cos(angle), radius * np.sin(angle)))[:count]


def noised(values: ArrayLike, sigma: float) -> NDArray[np.float64]:
    """Return values plus Gaussian noise of this standard deviation, on a grid that hides their low bits."""
    exact = np.asarray(values, np.float64)
    return add_noise(exact, sigma, gaussian(exact.size).reshape(exact.shape))


def add_noise(values: NDArray[np.floating], sigma: float, normal: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return what `noised` does, with numbers of `gaussian` that were drawn ahead. Each may be used only once."""
    step = 2.0 ** (math.frexp(sigma)[1] - _GRID_BITS)
    total = sigma * normal
    total += values
    total /= step
    return np.rint(total) * step + 0.0  # never -0


def _words(count: int) -> NDArray[np.uint64]:
    stream = Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16))).encryptor()
    return np.frombuffer(stream.update(bytes(8 * count)), np.uint64)
