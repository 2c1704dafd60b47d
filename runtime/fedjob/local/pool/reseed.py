"""Random generators that a fork inherits. In a new process they start from entropy, so a fork reseeds them."""

from __future__ import annotations

import gc
import random
import sys
from typing import Any

_LEAST_ENTROPY = 1 << 96  # numpy takes 128 bits from the system; people choose small seeds


class Generators:
    """The generators without a seed that libraries make on import. Create this before those imports."""

    def __init__(self) -> None:
        self._of_python: dict[int, random.Random] = {}
        self._of_numpy: list[Any] = []
        self._seed = seed = random.Random.seed

        def noting(generator: random.Random, a: Any = None, version: int = 2) -> None:
            self._of_python.pop(id(generator), None)
            self._of_python |= {id(generator): generator} if a is None else {}
            seed(generator, a, version)

        random.Random.seed = noting  # type: ignore[method-assign,assignment]

    def collect(self) -> None:
        """Find those of numpy, after the last import."""
        random.Random.seed = self._seed  # type: ignore[method-assign]
        if module := sys.modules.get("numpy.random"):
            found = [each for each in gc.get_objects() if issubclass(type(each), module.BitGenerator)]
            self._of_numpy = [each for each in found if _is_unseeded(each)]

    def reseed(self) -> None:
        """Reseed them, and the global ones of numpy and torch. Python reseeds its own in each fork."""
        for generator in self._of_python.values():
            generator.seed()
        for bits in self._of_numpy:
            bits.state = type(bits)().state
        if module := sys.modules.get("numpy.random"):
            module.seed()
        if torch := sys.modules.get("torch"):
            torch.default_generator.seed()


def seeded() -> str:
    """Return which global generator a library has seeded on import, which reseeding would undo; "" for none."""
    numpy, torch = sys.modules.get("numpy.random"), sys.modules.get("torch")
    if numpy is not None and not _is_unseeded(numpy.get_bit_generator()):
        return "a library seeds numpy on import"
    return "a library seeds torch on import" if torch is not None and torch.initial_seed() < 1 << 32 else ""


def _is_unseeded(bits: Any) -> bool:
    entropy = getattr(bits.seed_seq, "entropy", None)
    return isinstance(entropy, int) and entropy >= _LEAST_ENTROPY
