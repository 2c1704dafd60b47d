"""The mark that tells a site's own update from a model that others may get.  PURE

It is in the file's header, so that the digest covers it and every replica has it. The server, which names files only by
their digests, can therefore neither collect an update nor have it returned as a mean of one.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from ...model.task_kinds import SUBMIT, TRAIN
from ...tensors.tree import Tree, with_layout


class Origin(NamedTuple):
    """The task that a file is the result of. min_sites: fewest updates in a mean that has this one."""

    site: str
    kind: str
    round: int
    num_examples: float
    min_sites: int


def marked(tree: Tree, origin: Origin) -> Tree:
    """Return the tree with its origin."""
    return with_layout(tree, replace(tree.layout, origin=json.dumps(origin)))


def objection(updates: Mapping[str, Tree], number: int, *, required: bool) -> str:
    """Return why these files are not their sites' updates of a round, or "".

    required: whether each must have an origin, which the updates of earlier releases lack.
    """
    for site, update in updates.items():
        found = _origin(update)
        if (found[:3] != (site, TRAIN.name, number)) if found else required:
            return f"the file for {site} is not its update of round {number + 1}"
    return ""


def objection_to_mean(updates: Mapping[str, Tree], weights: Mapping[str, float], weighting: str, quorum: int) -> str:
    """Return why the mean of these updates would reveal more of one than the job and its sites allow, or ""."""
    origins = [found for update in updates.values() if (found := _origin(update))]
    for each in origins:
        if weights[each.site] != (expected := each.num_examples if weighting == "Examples" else 1.0):
            return f"the server gives {each.site} the weight {weights[each.site]}, expected {expected}"
        if each.min_sites > len(origins):
            return f"{each.site} allows no mean of fewer than {each.min_sites} sites, got {len(origins)}"
    return f"a mean of {len(updates)} updates, expected the quorum of {quorum}" if len(updates) < quorum else ""


def is_submitted(tree: Tree) -> bool:
    """Return whether a site has submitted this file for the others to score."""
    return (found := _origin(tree)) is not None and found.kind == SUBMIT.name


def _origin(tree: Tree) -> Origin | None:
    try:
        site, kind, number, examples, least = json.loads(tree.layout.origin)
        return Origin(str(site), str(kind), int(number), float(examples), int(least))
    except (ValueError, TypeError, OverflowError, RecursionError):
        return None
