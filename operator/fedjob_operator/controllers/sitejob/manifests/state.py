"""A SiteJob's folder on the site's pods.stateClaim.  PURE

Its first folder is named by its code and data, as in every release. The site records that name on the client's
ConfigMap, which no assignment can annotate and no CustomResourceDefinition can prune, so that mended code finds it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume

from .... import names
from ....resources.observed import Child
from ...common.manifests.meta import Owner
from .outputs import readers

_RECORD = re.compile("[0-9a-z]+ [0-9a-z]+")  # `readers` of the first folder, and its name


def recorded(children: Iterable[Child]) -> str:
    """Return the record on the SiteJob's ConfigMap, "" without one."""
    found = (child.state for child in children if child.kind == names.CONFIG_MAP.name and child.owned)
    return next(filter(_RECORD.fullmatch, found), "")


def first_record(owner: Owner, spec: SiteJobSpec, data: DataVolume | None) -> str:
    """Return the record for a SiteJob that has none; "" under differential privacy, which needs none."""
    return "" if spec.privacy.differential else f"{readers(owner.uid, spec, data)} {_by_code(spec)}"


def folder(owner: Owner, spec: SiteJobSpec, data: DataVolume | None, record: str) -> str:
    """Return the folder. As that of the outputs, it changes with data and secrets, and with noise also with code."""
    if spec.privacy.differential or not record:
        return f"{owner.name}/{_by_code(spec)}"
    (first, name), present = record.split(), readers(owner.uid, spec, data)
    return f"{owner.name}/{name if first == present else present}"


def code_and_data(spec: SiteJobSpec) -> str:
    """Return the code, the base model, the name of the data and the query, as text."""
    trainer = {"image", "command", "files", "env"}
    fields: dict[str, Any] = {"trainer": trainer, "data": True, "query": True, "base": {"digest"}}
    asked = spec.model_dump(mode="json", include=fields, exclude_defaults=True)
    return json.dumps(asked, sort_keys=True)


def _by_code(spec: SiteJobSpec) -> str:
    return names.digest(code_and_data(spec), 64)
