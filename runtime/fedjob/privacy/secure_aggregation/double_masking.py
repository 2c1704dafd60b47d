"""Double masking for a fixed roster: what a member uploads, and how the sum is opened.  PURE

Bonawitz et al.: Practical Secure Aggregation for Privacy-Preserving Machine Learning, CCS 2017. Pair masks cancel in the
sum of all members. Self masks keep an incomplete sum closed, even if the missing upload comes later. Unlike in the paper,
no pair key is ever revealed: after a dropout the others mask again. See docs/contributing/design.md.

Seeds and shares derive from a site's private key and the roster, so a new process makes the same ones.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ...tensors.tree import Tree
from ...trust.security import sealing
from ...trust.security.cards import Card
from . import masks, shamir
from .roster import Roster

_SHARE_BYTES = 32


@dataclass(frozen=True)
class Participant:
    """A member of a roster, with its private key."""

    roster: Roster
    site: str
    private: bytes = field(repr=False)

    def masked(self, integers: Tree) -> Tree:
        """Return tensors of integers under this member's self mask and pair masks."""
        purpose = b"pair mask" + self.roster.digest
        seeds = {other: sealing.derived(self._pair_key(other), purpose) for other in self.roster.by_site}
        added = [seed for other, seed in seeds.items() if other > self.site]
        subtracted = [seed for other, seed in seeds.items() if other < self.site]
        return masks.masked(integers, [self._coefficients()[0].to_bytes(_SHARE_BYTES), *added], subtracted)

    def sealed_shares(self) -> dict[str, bytes]:
        """Return the shares of the self seed, each encrypted for its holder."""
        coefficients = self._coefficients()
        return {
            holder: sealing.seal(
                self._pair_key(holder),
                self._route(self.site, holder),
                shamir.share(coefficients, self.roster.holder(holder)).to_bytes(_SHARE_BYTES),
            )
            for holder in self.roster.by_site
        }

    def opened_shares(self, sealed: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return this member's share of each member's self seed.

        Raises Untrusted unless every member has sealed one for this very roster.
        """
        return {
            owner: sealing.unseal(self._pair_key(owner), self._route(owner, self.site), sealed.get(owner, b""))
            for owner in self.roster.by_site
        }

    def _coefficients(self) -> list[int]:
        """Return the self seed, and the numbers that hide it in its shares."""
        purposes = (b"self mask" + self.roster.digest + power.to_bytes(2) for power in range(self.roster.threshold))
        return [int.from_bytes(sealing.derived(self.private, purpose)) % shamir.PRIME for purpose in purposes]

    def _pair_key(self, other: str) -> bytes:
        return sealing.pair_key(self.private, self._card(other))

    def _route(self, sender: str, receiver: str) -> sealing.Route:
        return sealing.Route(self._card(sender), self._card(receiver), ("share", self.roster.digest.hex()))

    def _card(self, site: str) -> Card:
        return Card(site, self.roster.job, self.roster.by_site[site].key)


def self_seeds(roster: Roster, shares: Mapping[str, Mapping[str, bytes]]) -> list[bytes]:
    """Return the self seed of each member. shares: holder -> owner -> share, of at least `threshold` holders."""
    held = {roster.holder(holder): of for holder, of in shares.items()}
    return [
        shamir.secret({holder: int.from_bytes(of[owner]) for holder, of in held.items()}).to_bytes(_SHARE_BYTES)
        for owner in roster.by_site
    ]
