"""Random generators that a fork inherits. In a new process they start from entropy, so a fork reseeds them."""

from __future__ import annotations

import random
import sys
from typing import Any

from ...base.heap import find_instances

_LEAST_ENTROPY = 1 << 96  # numpy takes 128 bits from the system
_LARGEST_CHOSEN = 1 << 27  # people choose small seeds; a larger one may come from a clock or from entropy


class Generators:
    """The generators that libraries make on import. Create this before those imports."""

    def __init__(self) -> None:
        self._of_python: dict[random.Random, Any] = {}  # with their seeds
        self._of_numpy: list[Any] = []
        self._seeds_python = False
        self._originals = seed, seed_global = random.Random.seed, random.seed

        def noting(generator: random.Random, a: Any = None, version: int = 2) -> None:
            self._of_python[generator] = a
            seed(generator, a, version)

        def noting_global(a: Any = None, version: int = 2) -> None:
            self._seeds_python = a is not None
            seed_global(a, version)

        random.Random.seed, random.seed = noting, noting_global  # type: ignore[method-assign,assignment]

    def collect(self) -> None:
        """Find those of numpy, after the last import."""
        random.Random.seed, random.seed = self._originals  # type: ignore[method-assign]
        if module := sys.modules.get("numpy.random"):
            self._of_numpy = find_instances(module.BitGenerator)

    def objection(self) -> str:
        """Return why a fork cannot get the random numbers of a new process; "" if it can."""
        numpy, torch = sys.modules.get("numpy.random"), sys.modules.get("torch")
        seeded = {
            "random": self._seeds_python,
            "numpy": numpy is not None and not _is_unseeded(numpy.get_bit_generator()),
            "torch": torch is not None and torch.initial_seed() < 1 << 32,
        }
        for name in filter(seeded.__getitem__, seeded):
            return f"a library seeds {name} on import"
        seeds = [*self._of_python.values(), *(_seed(each) for each in self._of_numpy if not _is_unseeded(each))]
        if any(isinstance(each, bytes | float) or (isinstance(each, int) and each > _LARGEST_CHOSEN) for each in seeds):
            return "a library makes a generator on import whose seed may be random"
        return ""

    def reseed(self) -> None:
        """Reseed those without a seed, and the global ones of numpy and torch. Python reseeds its own in each fork."""
        for generator in [each for each, seed in self._of_python.items() if seed is None]:
            generator.seed()
        for bits in filter(_is_unseeded, self._of_numpy):
            type(bits).__init__(bits)  # its state, and the sequence from which it spawns others
        if module := sys.modules.get("numpy.random"):
            module.seed()
        if torch := sys.modules.get("torch"):
            torch.default_generator.seed()


def _seed(bits: Any) -> Any:
    return getattr(bits.seed_seq, "entropy", None)


def _is_unseeded(bits: Any) -> bool:
    return isinstance(seed := _seed(bits), int) and seed >= _LEAST_ENTROPY
