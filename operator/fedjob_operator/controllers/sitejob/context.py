"""One accepted SiteJob at one moment: the input that the steps of a reconcile share.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from fedjob.api import SiteJobSpec

from ...resources.observed import ObservedSite
from ...resources.trust import Trust
from ..common.conditions import State
from .manifests.client import ClientContext


@dataclass(frozen=True)
class Context:
    """An assignment that the site's policy accepts, and what the operator has observed of it.

    client: the input of the manifest builders. accepted: the condition Accepted.
    """

    seen: ObservedSite
    client: ClientContext
    accepted: State
    now: datetime
    trust: Trust

    @property
    def spec(self) -> SiteJobSpec:
        """The assignment."""
        return self.client.spec
