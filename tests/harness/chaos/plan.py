"""Plans of faults. A plan depends only on its seed and number, so a run can be repeated."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

SERVER, RUNNER = "server", "runner"
SITES = ("a", "b", "c")
Direction = Literal["up", "down"]  # up: from the site to the server
NOTICE_SECONDS = 15.0  # the server must detect a vanished client within this time


@dataclass(frozen=True)
class Kill:
    """Send SIGKILL to all targets at once. Killing the runner ends the whole job, which is then resumed."""

    targets: tuple[str, ...]

    def __str__(self) -> str:
        return "kill"


@dataclass(frozen=True)
class Freeze:
    """Send SIGSTOP, and SIGCONT after `seconds`."""

    targets: tuple[str, ...]
    seconds: float

    def __str__(self) -> str:
        return f"freeze {self.seconds:.1f} s"


@dataclass(frozen=True)
class Cut:
    """End the connection after `after_bytes` more bytes, with a reset or an orderly close."""

    targets: tuple[str, ...]
    how: Literal["RST", "FIN"]
    direction: Direction
    after_bytes: int

    def __str__(self) -> str:
        return f"cut {self.how} {self.direction} +{self.after_bytes:,} B"


@dataclass(frozen=True)
class Flip:
    """Flip a bit of the stream after `after_bytes` more bytes."""

    targets: tuple[str, ...]
    direction: Direction
    after_bytes: int
    bit: int

    def __str__(self) -> str:
        return f"flip {self.direction} +{self.after_bytes:,} B"


@dataclass(frozen=True)
class Lose:
    """Drop `count` bytes of the stream after `after_bytes` more bytes."""

    targets: tuple[str, ...]
    direction: Direction
    after_bytes: int
    count: int

    def __str__(self) -> str:
        return f"lose {self.count:,} B {self.direction} +{self.after_bytes:,} B"


@dataclass(frozen=True)
class HalfClose:
    """Close one direction and drop its data. The other direction stays open."""

    targets: tuple[str, ...]
    direction: Direction

    def __str__(self) -> str:
        return f"half-close {self.direction}"


@dataclass(frozen=True)
class Delay:
    """Add latency in both directions, for `seconds`."""

    targets: tuple[str, ...]
    latency: float
    seconds: float

    def __str__(self) -> str:
        return f"delay {self.latency * 1000:.0f} ms for {self.seconds:.1f} s"


@dataclass(frozen=True)
class Throttle:
    """Limit the rate in each direction to `rate` bytes per second, for `seconds`."""

    targets: tuple[str, ...]
    rate: float
    seconds: float

    def __str__(self) -> str:
        return f"throttle {self.rate / 1e6:.1f} MB/s for {self.seconds:.1f} s"


@dataclass(frozen=True)
class Stall:
    """Forward nothing for `seconds`, without closing connections."""

    targets: tuple[str, ...]
    seconds: float

    def __str__(self) -> str:
        return f"stall {self.seconds:.1f} s"


@dataclass(frozen=True)
class Vanish:
    """Forward nothing, without closing connections, until the server detects it."""

    targets: tuple[str, ...]

    def __str__(self) -> str:
        return "vanish"


@dataclass(frozen=True)
class Intrude:
    """Send the server invalid data, with the site's certificate."""

    targets: tuple[str, ...]
    what: str

    def __str__(self) -> str:
        return f"intruder: {self.what}"


@dataclass(frozen=True)
class Damage:
    """Kill the runner, damage a state file, and resume the run. place: position in the file, 0 to 1."""

    targets: tuple[str, ...]
    how: Literal["flip", "truncate", "append"]
    place: float

    def __str__(self) -> str:
        return f"damage: {self.how} {self.targets[0]}"


@dataclass(frozen=True)
class SpoilBase:
    """Delete or damage the files of lossless deltas at a site or the server, while the job runs. place: 0 to 1."""

    targets: tuple[str, ...]
    how: Literal["delete", "flip", "truncate"]
    place: float

    def __str__(self) -> str:
        return f"base of deltas: {self.how}"


LineFault = Cut | Flip | Lose | HalfClose | Delay | Throttle | Stall | Vanish
Action = Kill | Freeze | LineFault | Intrude | Damage | SpoilBase


@dataclass(frozen=True)
class Fault:
    """An action, `seconds` after the start of training number `trainings`, counted over all sites and rounds."""

    trainings: int
    seconds: float
    action: Action

    @property
    def moment(self) -> str:
        """The moment, as text."""
        return f"training {self.trainings} + {self.seconds:.3f} s"


@dataclass(frozen=True)
class Shape:
    """A job without its faults. Jobs of the same shape produce the same bytes.

    latency: of every line under faults, in seconds. With it, models are sent as lossless deltas.
    """

    name: str
    elements: int
    rounds: int
    params: Literal["Full", "Diff", "Int8Diff"] = "Full"
    latency: float = 0.0
    overlap: bool = False

    @property
    def model_bytes(self) -> int:
        """Approximate size of the model: a float32 and a float16 per element."""
        return self.elements * 6


@dataclass(frozen=True)
class Plan:
    """A job and its faults, in chronological order."""

    number: int
    shape: Shape
    faults: tuple[Fault, ...]

    def first(self, count: int) -> Plan:
        """Return the plan with only the first `count` faults."""
        return replace(self, faults=self.faults[:count])


SHAPES = (
    Shape("small", 20_000, 20),
    Shape("large", 5_000_000, 12),  # 30 MB
    Shape("difference", 2_000_000, 12, "Diff"),  # 12 MB
    Shape("quantized", 2_000_000, 12, "Int8Diff"),
    Shape("deltas", 3_000_000, 12, latency=0.015),  # 18 MB
    Shape("overlap", 3_000_000, 12, latency=0.015, overlap=True),
    Shape("overlap-quantized", 2_000_000, 12, "Int8Diff", overlap=True),
)
INTRUSIONS = (
    "not TLS",
    "no handshake",
    "not HTTP/2",
    "unknown call",
    "no protobuf",
    "oversized message",
    "no hello",
    "chunk before announcement",
    "unknown object",
)
STATE_FILES = ("partial answer", "answer", "journal", "checkpoint", "manifest", "history", "status")


def plan(seed: int, number: int, shapes: tuple[Shape, ...] = SHAPES, *, brief: bool = False) -> Plan:
    """Return a plan. brief: shorten faults that take many seconds."""
    chance = random.Random(f"{seed}/{number}")
    shape = shapes[number % len(shapes)]
    last = (shape.rounds - 1) * len(SITES)  # all faults happen before the last round ends
    moments = sorted(chance.sample(range(1, last), min(shape.rounds, last - 1)))
    return Plan(number, shape, tuple(_fault(chance, shape, n, brief) for n in moments))


def _fault(chance: random.Random, shape: Shape, trainings: int, brief: bool) -> Fault:
    makers, weights = zip(*_MAKERS.items(), strict=True)
    (maker,) = chance.choices(makers, weights)
    if shape.latency and chance.random() < 0.5:
        maker = _spoil_base
    action = maker(chance, shape)
    return Fault(trainings, round(chance.uniform(0.0, 0.15), 3), _eased(action) if brief else action)


def _eased(action: Action) -> Action:
    """Return a faster variant of an action."""
    match action:
        case Vanish():
            return Stall(action.targets, 0.8)
        case Freeze() | Stall():
            return replace(action, seconds=min(action.seconds, 0.8))
        case _:
            return action


def _kill(chance: random.Random, _: Shape) -> Action:
    site = chance.choice(SITES)
    victims = [(SERVER,), (SERVER,), (site,), (site,), (SERVER, site), SITES, (SERVER, *SITES), (RUNNER,)]
    return Kill(chance.choice([*victims, (RUNNER, SERVER, *SITES)]))


def _freeze(chance: random.Random, _: Shape) -> Action:
    targets = chance.choice([(SERVER,), (chance.choice(SITES),), (SERVER, *SITES)])
    return Freeze(targets, round(chance.choice([0.2, 1.0, 3.0, 12.0]) * chance.uniform(0.5, 1.1), 2))


def _place(chance: random.Random, shape: Shape) -> tuple[tuple[str, ...], Direction, int]:
    """Return a site, a direction, and a number of bytes between 0 and the size of the model."""
    direction: Direction = chance.choice(("up", "down"))
    reach = chance.choice([2_000, shape.model_bytes // 2, shape.model_bytes])
    return (chance.choice(SITES),), direction, chance.randrange(reach)


def _cut(chance: random.Random, shape: Shape) -> Action:
    targets, direction, after = _place(chance, shape)
    return Cut(targets, chance.choice(("RST", "FIN")), direction, after)


def _flip(chance: random.Random, shape: Shape) -> Action:
    targets, direction, after = _place(chance, shape)
    return Flip(targets, direction, after, chance.randrange(8))


def _lose(chance: random.Random, shape: Shape) -> Action:
    targets, direction, after = _place(chance, shape)
    return Lose(targets, direction, after, chance.choice([1, 100, 70_000]))


def _half_close(chance: random.Random, _: Shape) -> Action:
    return HalfClose((chance.choice(SITES),), chance.choice(("up", "down")))


def _delay(chance: random.Random, _: Shape) -> Action:
    latency = chance.choice([0.02, 0.1, 0.6])
    return Delay((chance.choice(SITES),), latency, round(max(chance.uniform(0.5, 2.0), 8 * latency), 2))


def _throttle(chance: random.Random, shape: Shape) -> Action:
    return Throttle((chance.choice(SITES),), shape.model_bytes / chance.uniform(1.0, 4.0), 2.0)


def _stall(chance: random.Random, _: Shape) -> Action:
    return Stall((chance.choice(SITES),), round(chance.uniform(0.2, 4.0), 2))


def _vanish(chance: random.Random, _: Shape) -> Action:
    return Vanish((chance.choice(SITES),))


def _intrude(chance: random.Random, _: Shape) -> Action:
    return Intrude((chance.choice(SITES),), chance.choice(INTRUSIONS))


def _damage(chance: random.Random, _: Shape) -> Action:
    return Damage((chance.choice(STATE_FILES),), chance.choice(("flip", "truncate", "append")), chance.random())


def _spoil_base(chance: random.Random, _: Shape) -> Action:
    how = chance.choice(("delete", "flip", "truncate"))
    return SpoilBase((chance.choice((SERVER, *SITES)),), how, chance.random())


_MAKERS: dict[Callable[[random.Random, Shape], Action], int] = {
    _kill: 12,
    _freeze: 2,
    _cut: 5,
    _flip: 3,
    _lose: 2,
    _half_close: 2,
    _delay: 1,
    _throttle: 1,
    _stall: 1,
    _vanish: 1,
    _intrude: 3,
    _damage: 3,
}
