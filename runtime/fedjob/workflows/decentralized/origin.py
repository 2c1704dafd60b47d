"""The mark that tells a site's own update from a model that others may get.  PURE

It is in the file's header, so that the digest covers it and every replica has it. The server, which names files only by
their digests, can therefore neither collect an update nor have it returned as a mean of one.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from ...tensors.tree import Tree, with_layout


class Origin(NamedTuple):
    """The task that a file is the result of, and its site's conditions for a mean.

    base: digest of the task's model. min_sites: fewest updates in the mean.
    strict: always true; without it, a leader with fedjob 0.5 takes files without an origin into the mean.
    """

    site: str
    kind: str
    round: int
    base: str
    num_examples: float = 1.0
    min_sites: int = 1
    strict: bool = True

    def is_result_of(self, site: str, kind: str, number: int, base: str) -> bool:
        """Return whether the file is a site's result of the task with this kind, round and model."""
        return (self.site, self.kind, self.round, self.base) == (site, kind, number, base)


def marked(tree: Tree, origin: Origin) -> Tree:
    """Return the tree with its origin."""
    return with_layout(tree, replace(tree.layout, origin=json.dumps(origin)))


def origin_of(tree: Tree) -> Origin | None:
    """Return the origin of a file; None for a model or an invalid origin."""
    try:
        site, kind, number, base, examples, least, strict = json.loads(tree.layout.origin)
        return Origin(str(site), str(kind), int(number), str(base), float(examples), int(least), bool(strict))
    except ValueError, TypeError, OverflowError, RecursionError:
        return None


def objection_to_mean(origins: Mapping[str, Origin], weights: Mapping[str, float], weighting: str, quorum: int) -> str:
    """Return why the mean of these updates would reveal more of one than the job and its sites allow, or ""."""
    for site, each in origins.items():
        if weights[site] != (expected := each.num_examples if weighting == "Examples" else 1.0):
            return f"the server gives {site} the weight {weights[site]}, expected {expected}"
        if each.min_sites > len(origins):
            return f"{site} allows no mean of fewer than {each.min_sites} sites, got {len(origins)}"
    return f"a mean of {len(origins)} updates, expected the quorum of {quorum}" if len(origins) < quorum else ""
