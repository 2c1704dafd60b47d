"""The fields in which the specs of several jobs differ.

Fields have the names that `--set` takes. A default equals the same value written out.
"""

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from fedjob.api import FederatedJob
from fedjob.base.text.formatting import names_text, plural

_COMMANDS = ("command", "args")
_SITES_NAMED = 8

Fields = dict[str, str]


@dataclass(frozen=True)
class Difference:
    """A field with its value in each job; None where it is not set.

    implied: it differs only as the default of an option that other workflows lack.
    """

    field: str
    values: tuple[str | None, ...]
    implied: bool = False


def differences(jobs: Sequence[FederatedJob]) -> list[Difference]:
    """Return the fields that are not equal in all jobs, but for `trainer.files`; implied ones come last."""
    with_quorum = any(job.spec.workflow.quorum is not None for job in jobs)
    specs = [_spec(job, with_quorum=with_quorum) for job in jobs]
    sites = [{site.pop("name"): dict(_fields(site)) for site in spec["sites"]} for spec in specs]
    found = []
    for part in dict.fromkeys(name for spec in specs for name in spec):
        if part == "sites":
            found += [*_of_names(sites), *_of_sites(sites)]
        else:
            found += _differing([dict(_fields(spec.get(part), part)) for spec in specs])
    chosen = {name for job in jobs for name, _ in _fields(_without_defaults(job), "workflow")}
    for at, each in enumerate(found):
        if each.field.startswith("workflow.options.") and each.field not in chosen:
            found[at] = replace(each, implied=len(set(each.values) - {None}) == 1)
    return sorted(found, key=lambda each: each.implied)


def list_fields(job: FederatedJob) -> Fields:
    """Return every field of a job that is set, but for `trainer.files`; those of the workflow come first."""
    spec = _spec(job, with_quorum=False)
    sites = {site["name"]: site for site in spec.pop("sites")}
    fields = dict(_fields({"workflow": spec.pop("workflow"), **spec}))
    for name, site in sites.items():
        fields |= {f"sites.{name}.{field}": value for field, value in _fields(site)}
    return fields


def _without_defaults(job: FederatedJob) -> dict[str, Any]:
    return job.spec.workflow.model_dump(mode="json", by_alias=True, exclude_defaults=True)


def _spec(job: FederatedJob, *, with_quorum: bool) -> dict[str, Any]:
    """Return a spec with one spelling for each meaning. The default quorum follows from the sites, so it is no news."""
    if with_quorum:
        job = job.with_quorum(job.spec.effective_quorum)
    spec = job.anonymous().spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    del spec["trainer"]["files"]
    if job.spec.workflow.clients_per_round == len(job.spec.sites):
        spec["workflow"]["clientsPerRound"] = 0
    return spec


def _differing(jobs: Sequence[Fields]) -> list[Difference]:
    names = dict.fromkeys(name for job in jobs for name in job)
    every = (Difference(name, tuple(job.get(name) for job in jobs)) for name in names)
    return [each for each in every if len(set(each.values)) > 1]


def _of_names(jobs: Sequence[Mapping[str, Fields]]) -> list[Difference]:
    """Return one difference for the lists of sites, however many differ."""
    lists = [list(sites) for sites in jobs]
    if all(each == lists[0] for each in lists):
        return []
    shared = set(lists[0]).intersection(*lists)
    if all(len(each) == len(shared) for each in lists):
        return [Difference("sites", tuple(f"in the order {', '.join(each)}" for each in lists))]
    texts = []
    for names in lists:
        own = [name for name in names if name not in shared]
        if len(names) <= _SITES_NAMED:
            texts.append(f"{plural(len(names), 'site')}: {', '.join(names)}")
        else:
            named = names_text(own, 1 if len(own) > 3 else 3)
            texts.append(plural(len(names), "site") + (f"{', with' if shared else ':'} {named}" if own else ""))
    return [Difference("sites", tuple(texts))]


def _of_sites(jobs: Sequence[Mapping[str, Fields]]) -> Iterator[Difference]:
    """Yield one difference for each field of the sites, however many sites it differs at."""
    for name in _list_site_fields(jobs):
        values = [{site: fields.get(name) for site, fields in sites.items()} for sites in jobs]
        difference = _compare_site_field(name, values)
        if difference is not None:
            yield difference


def _list_site_fields(jobs: Sequence[Mapping[str, Fields]]) -> list[str]:
    """Return the names of the fields that any site has in any job, in the order of their first appearance."""
    names: list[str] = []
    for sites in jobs:
        for fields in sites.values():
            names += fields
    return list(dict.fromkeys(names))


def _compare_site_field(name: str, jobs: Sequence[Mapping[str, str | None]]) -> Difference | None:
    """Return how a field of the sites differs, or None if it does not. jobs: for each job, the value by site."""
    changed = _find_changed_sites(jobs)
    if len(changed) == 1:
        (site,) = changed
        if all(site in values for values in jobs):
            return Difference(f"sites.{site}.{name}", tuple(values[site] for values in jobs))
    # Jobs with different sites can differ in their values although no single site has changed.
    have_same_values = len({frozenset(values.values()) for values in jobs}) == 1
    if not changed and have_same_values:
        return None
    return Difference(f"sites.*.{name}", tuple(_by_site(values, changed) for values in jobs))


def _find_changed_sites(jobs: Sequence[Mapping[str, str | None]]) -> list[str]:
    """Return the sites whose value is not the same in all the jobs that have them."""
    seen: dict[str, set[str | None]] = {}
    for values in jobs:
        for site, value in values.items():
            seen.setdefault(site, set()).add(value)
    return [site for site, distinct in seen.items() if len(distinct) > 1]


def _by_site(values: Mapping[str, str | None], changed: Sequence[str]) -> str | None:
    """Return the value of all sites, else those of the sites that differ between jobs, else those that are set."""
    if len(set(values.values())) == 1:
        return next(iter(values.values()))
    shown = [site for site in changed if site in values] or [site for site in values if values[site] is not None]
    return names_text([f"{site}: {values[site] or 'not set'}" for site in shown], _SITES_NAMED)


def _fields(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the leaves of a document as text. Variables go by their names, as their order means nothing."""
    last = path.rpartition(".")[2]
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _fields(member, f"{path}.{name}" if path else name)
    elif value is None or value == []:
        return
    elif path in ("env", "trainer.env"):
        for variable in value:
            yield from _fields(variable.get("valueFrom") or variable.get("value", ""), f"{path}.{variable['name']}")
    elif last in _COMMANDS and isinstance(value, list) and all(isinstance(word, str) for word in value):
        yield path, shlex.join(value)
    elif isinstance(value, str) and value and value == value.strip():
        yield path, value
    else:
        yield path, json.dumps(value, ensure_ascii=False, sort_keys=True)
