"""Secure aggregation at the server, for any workflow that needs only the mean of the updates. See docs/contributing/design.md.

A round has three tasks. Train: a site stores its update and tells only its magnitudes. Mask: the members of a roster
upload theirs, masked; if one does not, the others do so again for a new roster. Open: once all uploads of one roster are
on disk, its members return the shares that remove the self masks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import numpy as np

from ....api import Workflow
from ....api.config import Masking
from ....api.defects import Defect
from ....api.limits import CARD_BYTES, MASK_RETRIES
from ....api.result import Absence
from ....base.text.absences import grouped
from ....base.text.formatting import round_text
from ....errors import JobFailed
from ....model.header import Header
from ....model.task_kinds import TRAIN
from ....telemetry.records import Details, RoundRecord
from ....tensors import model_buffers, scratch
from ....tensors.dtypes import FLOATS
from ....tensors.precision import first_beyond, wire_form
from ....tensors.safetensors import Layout, TensorSpec
from ....tensors.stochastic_rounding import is_narrow
from ....tensors.tree import Block, LazyTree, Tree
from ....workflows.aggregation import WEIGHTINGS, Summed, stepped, weigh
from ....workflows.algorithm import AnyAlgorithm
from ....workflows.encodings import Encoding, MaskedIntegers, OpaqueBytes, bytes_in, opaque
from ....workflows.peers import Answers, Close, Message, ServerPeers
from .. import dither, double_masking, fixed_point, masks
from ..fixed_point import Scale
from ..roster import Frozen, Member, Roster, read, shares, to_json
from ..shares import read_shares
from ..tasks import (
    DIGEST,
    DITHERS,
    FROZEN,
    HAS_ROOM,
    INTRODUCTIONS,
    MASK,
    MASKED,
    NEW_KEY,
    OPEN,
    ROSTER,
    SEALED,
    SECOND_SUM,
    SHARES,
    task_kinds,
)
from . import participant_sets
from .scores import pool_masked_scores

_SHARES_BYTES = 1 << 14


@dataclass(frozen=True)
class Settings:
    """A job's secure aggregation. job: its UID. noised: whether the sites add noise.

    opened_round: whose sum an earlier attempt began to open, and whose journal is deleted.
    read_first_round: returns the record of the first round, once that round is complete.
    """

    job: str
    bounds: Masking
    wire_dtype: str
    noised: bool
    opened_round: int | None = None
    read_first_round: Callable[[], RoundRecord | None] = lambda: None


def secured(algorithm: AnyAlgorithm, settings: Settings) -> AnyAlgorithm:
    """Return an algorithm that gets the mean of each round's updates by secure aggregation."""

    def server(peers: ServerPeers, state: Any, workflow: Workflow) -> Iterator[Any]:
        assert workflow.traits.needs_only_sum
        by = WEIGHTINGS[workflow.model_dump()["options"]["weighting"]]
        return algorithm.server(cast(ServerPeers, _SummingPeers(peers, settings, by)), state, workflow)

    return replace(
        algorithm, server=server, task_kinds=task_kinds(algorithm.task_kinds), pool_scores=pool_masked_scores
    )


@dataclass(frozen=True)
class _SummingPeers:
    """What averaging workflows use of `ServerPeers`. Their updates are `Summed`."""

    peers: ServerPeers
    settings: Settings
    by: Callable[[Message], float]

    @property
    def clients(self) -> tuple[str, ...]:
        return self.peers.clients

    def describe(self, details: Details) -> None:
        self.peers.describe(details)

    def warn(self, reason: str, message: str) -> None:
        self.peers.warn(reason, message)

    def require_accepted(self, *defects: Defect) -> None:
        self.peers.require_accepted(*defects)

    def ask_all(
        self, to: Sequence[str], task: Message, *, quorum: int = 1, close: Close = "Deadline"
    ) -> Answers | _Sum:
        if task.kind != TRAIN.name:
            return self.peers.ask_all(to, task, quorum=quorum, close=close)
        return _Sum(self, tuple(sorted(to)), task, max(quorum, self.settings.bounds.least_sites), close)


class _NewKeys(Exception):  # noqa: N818 - the cause
    """Too few members still have the keys of a roster to open it. Its text names the others."""


class _Sum:
    """The secure sum of one round. A restarted server takes the same path, as each step follows from the journal."""

    def __init__(self, of: _SummingPeers, sample: tuple[str, ...], task: Message, quorum: int, close: Close) -> None:
        self._peers, self._settings, self._by = of.peers, of.settings, of.by
        self._sample, self._quorum, self._close = sample, quorum, close
        self._model = task.parts["params"]
        self._sent = wire_form(self._model, of.settings.wire_dtype).layout
        self._floats = sorted((s for s in self._model.layout.specs if s.dtype in FLOATS), key=lambda s: s.name)
        frozen = OpaqueBytes(2 * CARD_BYTES.value + 8 * len(self._floats), self._check_frozen)
        self._task = replace(task, encodings={FROZEN: frozen})
        self._updates: dict[str, Message] = {}
        self._dropped: dict[str, Absence] = {}

    def all(self) -> list[Message]:
        """Return the updates of the roster that was opened, each with the mean of all as its params."""
        self._updates = self._ask(self._sample, self._task, self._quorum, self._close)
        if self._task.round == self._settings.opened_round:
            mean = self._discarded("its roster has changed")
        else:
            roster, uploads = self._uploads()
            self._require_dither(roster, uploads)
            self._require_same_sum(roster)
            self._peers.sync()  # from here on, no power cut may lead to another roster
            try:
                mean = self._mean(roster, self._opened(roster, uploads))
            except _NewKeys as e:
                mean = self._discarded(f"the keys of {e} have changed")
        summed = Summed(mean)
        return [replace(update, parts={"params": summed}) for update in self._updates.values()]

    def _discarded(self, cause: str) -> Tree:
        """Return the round's own model, as no second sum may be opened. Raises JobFailed without noise.

        The next round has the same model, so only fresh noise keeps its sum from being that second one.
        """
        what = f"{round_text(self._task.round)}: the sites had begun to open its sum, and {cause} since"
        if not self._settings.noised:
            raise JobFailed("AlreadyOpened", f"{what}. {SECOND_SUM}; require exactly the sites of that sum in it")
        self._peers.warn("TrainedAgain", f"{what}; its epsilon is spent, and the sites train the same model again")
        return self._model

    def _ask(self, to: Sequence[str], task: Message, quorum: int, close: Close = "Deadline") -> dict[str, Message]:
        results = self._peers.ask_all(to, task, quorum=quorum, close=close).all()
        return {result.sender: result for result in sorted(results, key=lambda result: result.sender)}

    def _uploads(self) -> tuple[Roster, Mapping[str, Message]]:
        """Return the first roster for which every member has uploaded, and the uploads."""
        retries = Counter[str]()
        # A task that closes at its quorum has left out sites that can take the place of a dropout, once.
        has_spares = self._close == "Quorum"
        while True:
            roster, task = self._mask_task()
            quorum = 1 if has_spares else self._quorum
            results = self._ask(list(self._updates), task, quorum)
            self._drop_missing()
            unmasked = [site for site, result in results.items() if not _is_upload(result, roster)]
            if len(results) == len(roster.members) and not unmasked:
                return roster, results
            retries.update(unmasked)
            self._drop_out_of_retries(unmasked, retries)
            to_train = self._drop_lost_updates(unmasked, results)
            if has_spares and len(self._updates) < self._quorum:
                has_spares = False
                to_train = [site for site in self._sample if site not in self._updates]
            if to_train:
                self._train(to_train)
            self._check_quorum()

    def _drop_out_of_retries(self, unmasked: Sequence[str], retries: Mapping[str, int]) -> None:
        """Drop the sites that have answered too many rosters without a masked update."""
        for site in unmasked:
            if retries[site] > MASK_RETRIES.value:
                self._drop(site, Absence("UpdateLost", f"no masked update in {retries[site]} tries"))

    def _drop_lost_updates(self, unmasked: Sequence[str], results: Mapping[str, Message]) -> list[str]:
        """Drop the remaining sites that say that they have lost their update; return them, to train again."""
        lost = [site for site in unmasked if site in self._updates and DIGEST not in results[site].meta]
        for site in lost:
            self._drop(site, Absence("UpdateLost", "the site has lost its update, and trains again"))
        return lost

    def _check_quorum(self) -> None:
        """Raise JobFailed if too few updates are left for another roster, or a needed site is dropped."""
        lacking = self._peers.needed & self._dropped.keys()
        if len(self._updates) < self._quorum or lacking:
            reasons = grouped((site, self._dropped[site]) for site in sorted(self._dropped))
            count = max(self._quorum, len(self._updates) + len(lacking))
            what = f"{count} masked updates needed, got {len(self._updates)}"
            raise JobFailed("QuorumNotMet", f"{round_text(self._task.round)}: {what} ({reasons})")

    def _train(self, sites: Sequence[str]) -> None:
        """Ask for further updates. They have new IDs, which change every mask."""
        needed = max(self._quorum - len(self._updates), len(self._peers.needed.intersection(sites)))
        trained = self._ask(sites, self._task, needed, self._close if needed else "Deadline")
        self._updates = dict(sorted((self._updates | trained).items()))
        self._dropped = {site: why for site, why in self._dropped.items() if site not in trained}

    def _drop_missing(self) -> None:
        for each in self._peers.missing():
            self._drop(each.site, Absence(each.reason, f"no masked update: {each.message}"))

    def _drop(self, site: str, why: Absence) -> None:
        self._peers.refuse(site, why)
        self._dropped[site] = why
        del self._updates[site]

    def _mask_task(self) -> tuple[Roster, Message]:
        frozen = {site: read(Frozen, bytes_in(update.parts[FROZEN])) for site, update in self._updates.items()}
        by_site = weigh(self._updates.values(), self._by)
        members = tuple(Member(s, f.update, f.key, float(by_site[s])) for s, f in frozen.items())
        weights = _bound_shares(members, frozen)
        buffers = model_buffers.floats(self._model.layout)
        scales = tuple(
            # The channels of a buffer, such as a variance, may differ by more orders of magnitude than 32 bits hold.
            Scale(spec.name, spec.count, 64 if spec.dtype == "F64" or spec.name in buffers else 32, exponent)
            for at, spec in enumerate(self._floats)
            for exponent in [fixed_point.common_exponent([each.exponents[at] for each in frozen.values()], weights)]
        )
        job, number, model = self._settings.job, self._task.round, frozen[members[0].site].model
        roster = Roster(job, number, self._sample, self._settings.bounds.threshold, model, members, scales)
        introductions = {site: each.introduction for site, each in frozen.items()}
        parts = {ROSTER: opaque(to_json(roster)), INTRODUCTIONS: opaque(to_json(introductions))}
        integers = MaskedIntegers(fixed_point.layout_of(scales))
        encodings: dict[str, Encoding] = {MASKED: integers, SHARES: _shares_of(roster)}
        return roster, Message(MASK.name, number, parts, meta={HAS_ROOM: True}, encodings=encodings)

    def _check_frozen(self, data: bytes, header: Header) -> None:
        frozen = read(Frozen, data)
        if frozen.model != header.base or len(frozen.exponents) != len(self._floats):
            raise ValueError("it does not describe an update of the model that was sent")

    def _opened(self, roster: Roster, uploads: Mapping[str, Message]) -> Tree:
        """Return the sum of the integers. Raises JobFailed; there is no other roster for this round."""
        sealed = {site: read(dict[str, str], bytes_in(upload.parts[SHARES])) for site, upload in uploads.items()}
        parts = {ROSTER: opaque(to_json(roster)), SEALED: opaque(to_json(sealed))}
        task = Message(OPEN.name, roster.round, parts, encodings={SHARES: _shares_of(roster)})
        held: dict[str, dict[str, bytes]] = {}
        new_keys: set[str] = set()
        for _ in range(1 + MASK_RETRIES.value):
            if (needed := roster.threshold - len(held)) > 0:
                results = self._ask([site for site in uploads if site not in held], task, needed, self._close)
                answers = (result for result in results.values() if _is_for(result, roster) and result.parts)
                held |= {answer.sender: read_shares(bytes_in(answer.parts[SHARES])) for answer in answers}
                new_keys |= {site for site, result in results.items() if result.meta.get(DIGEST) == NEW_KEY}
        if len(held) < roster.threshold and new_keys:
            raise _NewKeys(", ".join(sorted(new_keys)))
        if len(held) >= roster.threshold:
            total = masks.opened(
                [each.parts[MASKED] for each in uploads.values()], double_masking.self_seeds(roster, held)
            )
            if fixed_point.is_unmasked(total):
                return scratch.evaluated(LazyTree(total.layout, total.read))  # a workflow may read it several times
        why = f"one of {', '.join(uploads)} has sent wrong masks or shares"
        raise JobFailed("SumNotOpened", f"{round_text(roster.round)}: the masks do not cancel: {why}")

    def _mean(self, roster: Roster, total: Tree) -> Tree:
        """Return the weights that the mean of the differences leads to. Integers stay as they are."""
        model, numbers = self._model, fixed_point.dequantized(total, roster.scales)
        errors = {scale.name: 2.0 ** (scale.exponent - 48) for scale in roster.scales}
        variances = model_buffers.variances(model.layout)

        def difference(spec: TensorSpec, start: int, stop: int) -> Block:
            return numbers(spec.name, start, stop) if spec.dtype in FLOATS else model.read(spec, start, stop)

        def weights(spec: TensorSpec, start: int, stop: int) -> Block:
            block = moved.read(spec, start, stop)
            return np.where((block < 0) & (block > -errors[spec.name]), 0, block) if spec.name in variances else block

        wide = Layout(tuple(replace(s, dtype="F64") if s.dtype in FLOATS else s for s in model.layout.specs))
        moved = stepped(model, LazyTree(wide, difference))
        mean = LazyTree(model.layout, weights)
        if bad := first_beyond(mean, model, self._sent):
            what = f"the mean takes {bad!r} beyond the range of its dtype; training has diverged"
            raise JobFailed("OutOfRange", f"{round_text(roster.round)}: {what}")
        return mean

    def _require_dither(self, roster: Roster, uploads: Mapping[str, Message]) -> None:
        """Raise JobFailed if the sum would determine updates, because it has more bits than they do."""
        is_coarse = any(is_narrow(spec.dtype) for spec in self._sent.specs)
        if not is_coarse or roster.has_equal_weights or self._settings.noised:
            return
        sites = [site for site, upload in uploads.items() if upload.meta.get(DITHERS) is not True]
        cause = "has a version of fedjob that does not dither 16-bit updates"
        self._peers.require_accepted(*(Defect("CoarseUpdates", f"site {site} {cause}", site) for site in sites))

    def _require_same_sum(self, roster: Roster) -> None:
        """Raise JobFailed if this sum and that of the first round could be solved for a site's update."""
        if roster.round == 0 or self._settings.noised:
            return
        first = self._settings.read_first_round()
        present = {site: roster.share(site) for site in roster.by_site}
        if first and (defect := participant_sets.find_defect(first, roster.round, present)):
            self._peers.require_accepted(defect)


def _bound_shares(members: Sequence[Member], frozen: Mapping[str, Frozen]) -> list[float]:
    """Return each member's share of the weight, with room for its aligned steps."""
    exact = shares([member.weight for member in members])
    if len({member.weight for member in members}) == 1:
        return exact
    return [
        dither.bound_aligned_share(share, max(exact)) if frozen[member.site].is_coarse else share
        for member, share in zip(members, exact, strict=True)
    ]


def _shares_of(roster: Roster) -> OpaqueBytes:
    return OpaqueBytes(_SHARES_BYTES, partial(_check_shares, roster))


def _check_shares(roster: Roster, data: bytes, header: Header) -> None:
    if _is_for(header, roster) and read_shares(data).keys() != roster.by_site.keys():
        raise ValueError("expected one share for each member of the roster")


def _is_for(result: Message | Header, roster: Roster) -> bool:
    """Return whether a result answers this roster. After a power cut, the same task may have had another."""
    return result.meta.get(DIGEST) == roster.digest.hex()


def _is_upload(result: Message, roster: Roster) -> bool:
    return _is_for(result, roster) and result.parts.keys() == {MASKED, SHARES}
