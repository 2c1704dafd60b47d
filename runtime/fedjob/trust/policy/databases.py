"""Whether an assignment's query fits the site's dataset.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.database import Database
from fedjob.trust.policy.storage import explain_missing_state_volume
from fedjob.trust.policy.verdict import Objection


def find_database(policy: PolicySpec, data: str | None) -> Database | None:
    """Return the database of the dataset with this name, None if it is none."""
    return next((entry.database for entry in policy.data if entry.name == data), None)


def objections(policy: PolicySpec, spec: SiteJobSpec) -> Iterator[Objection]:
    """Yield why the site cannot give a job its rows. A query that is ignored would give the script other rows."""
    is_database = find_database(policy, spec.data) is not None
    if is_database and spec.query is None:
        yield Objection(f"sites[].query: is required, because data {spec.data} is a database")
    elif not is_database and spec.query is not None:
        yield Objection(f"sites[].query: data {spec.data} is not a database; remove this site's query")
    elif is_database and (fix := explain_missing_state_volume(policy, spec)):
        yield Objection(f"sites[].query: the site has no volume for the query's result; {fix}")
