"""Whether an assignment's query fits the site's dataset, and is its only way to a database.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.database import Database
from fedjob.api.v1alpha1.policy import DataVolume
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
    yield from _find_other_ways(policy, spec)


def _find_other_ways(policy: PolicySpec, spec: SiteJobSpec) -> Iterator[Objection]:
    """Yield how a mistake in the policy would let a job read a database without a query, or without its budget."""
    passwords = {entry.database.password_secret for entry in policy.data if entry.database is not None}
    for variable in spec.trainer.env:
        secret = variable.value_from and variable.value_from.secret_key_ref
        if secret and secret.name in passwords:
            yield Objection(f"variable {variable.name}: Secret {secret.name} has a database's password; use another")

    own = next((entry for entry in policy.data if entry.name == spec.data), None)
    if own is None:
        return
    if own.database is None and any(_contains_database(own, other) for other in policy.data):
        yield Objection(f"data {own.name} contains the file of a database; the site must move that file")
    if any(other.source == own.source and other.budget != own.budget for other in policy.data):
        yield Objection(f"data {own.name}: the site must give all entries for its database the same budget")


def _contains_database(files: DataVolume, other: DataVolume) -> bool:
    if other.database is None or other.claim != files.claim:
        return False
    folder = _split(files.sub_path or "")
    return _split(f"{other.sub_path or ''}/{other.database.file}")[: len(folder)] == folder


def _split(path: str) -> list[str]:
    return [part for part in path.split("/") if part not in ("", ".")]
