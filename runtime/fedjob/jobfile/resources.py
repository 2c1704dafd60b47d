"""Files with the resources of a site, as people keep them: written by hand, or printed by kubectl or Helm."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

from fedjob.api import API_VERSION, POLICY_NAME, PolicySpec
from fedjob.api.v1alpha1.policy import SiteStorage
from fedjob.jobfile import empty_fields, errors, machine_values
from fedjob.jobfile.errors import JobFileError, Problem, Spot, shown
from fedjob.jobfile.load import text_of
from fedjob.jobfile.parse import MAX_DOCUMENTS, READERS, read_yaml, split_documents
from fedjob.jobfile.schema import FieldPath

_BESIDE_POLICY = ("data", "caBundle")  # values of the site's chart that are fields of its SitePolicy
_IN_POLICY = frozenset({
    "rules", "limits", "floor", "exchange", "peers", "pods", "issuers", "suspend", "budgets", "audit", "outputs",
    "catalog", "webhook", "bases",
})  # fmt: skip
_PROTECTING_VALUES = ("policy", "data", "networkPolicy")


@dataclass(frozen=True)
class Document:
    """A mapping in a file. spots: the positions of its values."""

    source: str
    fields: Mapping[str, Any]
    spots: Mapping[FieldPath, Spot]

    def part[T: BaseModel](self, model: type[T], *path: str) -> T:
        """Return the value at `path` as a model. Raises JobFileError."""
        value: Any = self.fields
        for name in path:
            value = value.get(name)
        try:
            return model.model_validate({} if value is None else value, by_alias=True, by_name=False)
        except ValidationError as e:
            found = errors.from_validation(e, self.source, _below(self.spots, path), model)
            problems = [replace(each, path=(*path, *each.path)) for each in found.problems]
            raise JobFileError(self.source, problems) from None

    def refuse(self, message: str, *path: str) -> JobFileError:
        """Return the error for a value."""
        return JobFileError(self.source, [Problem(message, path, self.spots.get(path, Spot(None)).line)])


def load_policy(path: Path) -> PolicySpec:
    """Return the policy in a file: a SitePolicy, its spec, or the values of a site. Raises JobFileError."""
    return policy_in(text_of(path), str(path))


def policy_in(text: str, source: str) -> PolicySpec:
    """See `load_policy`."""
    found = [replace(each, fields=without_nulls(each.fields)) for each in documents(text, source)]
    plain = [each for each in found if "kind" not in each.fields and each.fields]
    resource = only(found, "SitePolicy")
    if stray := plain[0 if resource else 1 :]:
        raise stray[0].refuse(
            "found in a further document without a kind; remove the --- before it", min(map(str, stray[0].fields))
        )
    if resource is not None:
        name = metadata.get("name") if isinstance(metadata := resource.fields.get("metadata"), dict) else None
        if name != POLICY_NAME:
            raise resource.refuse(f"got {shown(name)}, expected {POLICY_NAME}", "metadata", "name")
        if unknown := resource.fields.keys() - {"apiVersion", "kind", "metadata", "spec", "status"}:
            raise resource.refuse("unknown field; the fields of a policy go under spec", min(unknown))
        return resource.part(PolicySpec, "spec")
    if len(plain) == 1 and "engine" in plain[0].fields:
        return _of_values(replace(plain[0], fields=machine_values.as_chart_values(plain[0].fields)))
    if len(plain) != 1 or not plain[0].fields.keys() & {"policy", "rules"}:
        kinds = ", ".join(sorted({str(each.fields.get("kind", "a mapping")) for each in found})) or "nothing"
        expected = "one SitePolicy, or the values of the chart fedjob-site with `policy`"
        raise JobFileError(source, [Problem(f"found {shown(kinds)}, expected {expected}")])
    return _of_values(plain[0]) if "policy" in plain[0].fields else plain[0].part(PolicySpec)


def unset_policy_fields(text: str, source: str) -> Iterator[str]:
    """Yield a line for each field of a valid policy that is null. Helm and the API server can drop it silently."""
    for document in documents(text, source):
        if (kind := document.fields.get("kind")) not in (None, "SitePolicy"):
            continue
        for path in empty_fields.null_paths(document.fields):
            if kind == "SitePolicy" and path[0] != "spec":
                continue
            if "policy" in document.fields and path[0] not in _PROTECTING_VALUES:
                continue
            yield errors.problem_line(source, empty_fields.problem_at(empty_fields.UNSET, path, document.spots))


def _of_values(values: Document) -> PolicySpec:
    if misplaced := values.fields.keys() & _IN_POLICY:
        raise values.refuse("unknown value; it goes under policy", min(misplaced))
    values = _add_storage(values)
    values.part(PolicySpec, "policy")  # so that its own errors have their full path
    whole = {name: value for name, value in values.fields["policy"].items() if name not in _BESIDE_POLICY}
    whole |= {name: values.fields[name] for name in _BESIDE_POLICY if values.fields.get(name)}
    return replace(values, fields=whole, spots={**values.spots, **_below(values.spots, ("policy",))}).part(PolicySpec)


def _add_storage(values: Document) -> Document:
    """Return the values with policy.storage as the chart sets it. A machine has directories instead."""
    storage = values.fields.get("storage", {})
    if "engine" in values.fields or not isinstance(values.fields["policy"], dict):
        return values
    if not isinstance(storage, dict):
        raise values.refuse(f"got {shown(storage)}, expected a mapping such as {{enabled: false}}", "storage")
    if storage.get("enabled") is False:
        return values
    given = {name: value for name, value in storage.items() if name != "enabled" and value != ""}
    replace(values, fields={"storage": given}).part(SiteStorage, "storage")  # so that its errors have their path
    return replace(values, fields={**values.fields, "policy": {**values.fields["policy"], "storage": given}})


def only(found: list[Document], kind: str) -> Document | None:
    """Return the resource of a kind, None if there is none. Raises JobFileError for several, or another version."""
    wanted = [each for each in found if each.fields.get("kind") == kind]
    if len(wanted) > 1:
        raise wanted[1].refuse(f"found a second {kind}, expected one per file", "kind")
    if wanted and (version := wanted[0].fields.get("apiVersion")) != API_VERSION:
        raise wanted[0].refuse(f"got {shown(version)}, expected {API_VERSION}", "apiVersion")
    return wanted[0] if wanted else None


def documents(text: str, source: str) -> Iterator[Document]:
    """Yield the mappings of a file, and the items of kubectl's lists. Raises JobFileError."""
    reader = READERS.get(Path(source).suffix.lower(), read_yaml)
    for part in split_documents(text, source) if reader is read_yaml else [text]:
        value, spots = reader(part, source)
        if isinstance(value, dict) and value.get("kind") == "List" and isinstance(items := value.get("items"), list):
            listed = [(item, _below(spots, ("items", at))) for at, item in enumerate(items[:MAX_DOCUMENTS])]
        else:
            listed = [(value, spots)]
        yield from (Document(source, each, at) for each, at in listed if isinstance(each, dict))


def _below(spots: Mapping[FieldPath, Spot], path: FieldPath) -> dict[FieldPath, Spot]:
    return {place[len(path) :]: spot for place, spot in spots.items() if place[: len(path)] == path}


def without_nulls(value: Any) -> Any:
    """Drop the fields without a value, as Helm and the API server do."""
    if isinstance(value, dict):
        return {name: without_nulls(each) for name, each in value.items() if each is not None}
    return [without_nulls(each) for each in value] if isinstance(value, list) else value
