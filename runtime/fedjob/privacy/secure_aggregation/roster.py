"""The roster of a secure sum: whose updates it has, and at which scales.  PURE

Every mask depends on the digest of the roster. So a mask serves one update in one sum, and masks cancel only if all
members have seen the same roster.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import cache, cached_property
from typing import Annotated, Any

from pydantic import Field, TypeAdapter, ValidationError

from ...api.config import Masking
from .fixed_point import LEAST_EXPONENT, MOST_EXPONENT, Scale, fits

Hex = Annotated[str, Field(pattern="^[0-9a-f]{64}$")]
Exponent = Annotated[int, Field(ge=LEAST_EXPONENT, le=MOST_EXPONENT)]


@dataclass(frozen=True)
class Frozen:
    """What a site tells of the update that it has stored.

    update: its random ID. model: digest of the model that it was trained from. key: the site's public key, and
    introduction: by which others verify it. exponents: of the floating-point tensors, in name order.
    is_coarse: it has 16-bit weights, whose steps the site aligns if the scales leave room for that.
    """

    update: Hex
    model: Hex
    key: Hex
    introduction: str
    exponents: tuple[Exponent, ...]
    is_coarse: bool = False


@dataclass(frozen=True)
class Member:
    """A site in a roster. update, key: as in `Frozen`."""

    site: str
    update: Hex
    key: Hex
    weight: Annotated[float, Field(gt=0, allow_inf_nan=False)]


@dataclass(frozen=True)
class Roster:
    """A sum. job: its UID. sample: the sites of the round. threshold: members that can open it."""

    job: str
    round: int
    sample: tuple[str, ...]
    threshold: int
    model: Hex
    members: tuple[Member, ...]
    scales: tuple[Scale, ...]

    @cached_property
    def digest(self) -> bytes:
        """SHA-256 of all fields."""
        return hashlib.sha256(b"fedjob roster 1\n" + to_json(self)).digest()

    @cached_property
    def by_site(self) -> Mapping[str, Member]:
        """Site -> member."""
        return {member.site: member for member in self.members}

    @property
    def has_equal_weights(self) -> bool:
        """Whether the mean is unweighted."""
        return len({member.weight for member in self.members}) == 1

    def holder(self, site: str) -> int:
        """Return the number of a member's shares."""
        return list(self.by_site).index(site) + 1

    def share(self, site: str) -> float:
        """Return a member's share of the weight."""
        return shares([member.weight for member in self.members])[self.holder(site) - 1]

    def stride(self, site: str) -> float:
        """Return how many times a member's weight the largest one is."""
        return max(member.weight for member in self.members) / self.by_site[site].weight


def shares(weights: Sequence[float]) -> list[float]:
    """Return weights that are scaled to a sum of 1."""
    largest = max(weights)  # their sum may overflow, their ratios do not
    total = math.fsum(weight / largest for weight in weights)  # unlike `sum`, the same in every version of Python
    return [weight / largest / total for weight in weights]


def objection(roster: Roster, site: str, job: str, sample: Sequence[str], bounds: Masking, min_sites: int) -> str:
    """Return why a site takes no part in a sum, or "". The site derives all other arguments from its configuration."""
    sites, least = [member.site for member in roster.members], max(bounds.least_sites, min_sites)
    if roster.job != job:
        return "it is of another job"
    if roster.sample != tuple(sample) or roster.threshold != bounds.threshold:
        return f"it has another sample or threshold than {bounds.threshold} of {', '.join(sample)}"
    if sites != sorted(set(sites) & set(sample)):
        return "its members are not sites of the sample, in order and each once"
    if len({member.key for member in roster.members}) < len(sites):
        return "two members have the same key"
    if site not in sites:
        return "this site is no member"
    if len(sites) < least:
        return f"it has {len(sites)} members, expected at least {least}"
    return ""


def objection_to_mask(roster: Roster, site: str, own: Frozen, weight: float, sizes: Mapping[str, int]) -> str:
    """Return why a site does not mask its update for a roster, or "". sizes: of its floating-point tensors."""
    if roster.model != own.model:
        return "it is of another model than this site has trained"
    if roster.by_site[site].weight != weight:
        return "it gives this site another weight"
    if [(scale.name, scale.size) for scale in roster.scales] != sorted(sizes.items()):
        return "it has other tensors than the update"
    share = roster.share(site)
    for scale, exponent in zip(roster.scales, own.exponents, strict=True):
        if not (LEAST_EXPONENT <= scale.exponent <= MOST_EXPONENT and fits(exponent, share, scale)):
            return "the update does not fit its scales"
    return ""


def to_json(value: Any) -> bytes:
    """Serialize a dataclass or a dict of JSON values, always to the same bytes."""
    return json.dumps(value if isinstance(value, dict) else asdict(value), sort_keys=True).encode()


def read[T](kind: type[T], data: bytes) -> T:
    """Parse what `to_json` has written. Raises ValueError."""
    try:
        return _adapter(kind).validate_json(data, strict=True)  # type: ignore[no-any-return]
    except ValidationError as e:
        first = e.errors()[0]
        raise ValueError(f"{'.'.join(map(str, first['loc']))[:80] or 'JSON'}: {first['msg']}") from None


_adapter: Callable[[Any], TypeAdapter[Any]] = cache(TypeAdapter)
