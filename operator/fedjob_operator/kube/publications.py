"""What the policies in the store publish."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime

from pydantic import ValidationError

from fedjob.api import PolicySpec
from fedjob.trust.policy.publication import write_publication

from .. import names
from .cache import POLICY_NAME, Store


@dataclass
class Publications:
    """The publication of each policy, rebuilt after a change, and every minute because rules expire."""

    store: Store
    _known: dict[str, tuple[object, str]] = field(default_factory=dict)  # by namespace: its sources, and the text

    def read(self, namespace: str, hub: str) -> str:
        """Return what the site in a namespace publishes, "" for nothing. hub: its trust domain."""
        if namespace in self.store.forbidden:
            return ""
        now = datetime.now(UTC).replace(second=0, microsecond=0)
        sources = self.store.version(names.SITE_POLICY.name, namespace, POLICY_NAME), hub, now
        if namespace not in self._known or self._known[namespace][0] != sources:
            self._known[namespace] = sources, self._write(namespace, hub, now)
        return self._known[namespace][1]

    def _write(self, namespace: str, hub: str, now: datetime) -> str:
        raw = self.store.raw(names.SITE_POLICY.name, namespace, POLICY_NAME)
        if raw is None:
            return ""
        try:
            return write_publication(PolicySpec.model_validate(raw["spec"], by_name=False), hub, now)
        except ValidationError:  # a policy of a later version; its SiteJobs say so
            return ""
