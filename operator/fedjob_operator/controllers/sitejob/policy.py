"""Evaluation of a SitePolicy: whether an assignment may run at a site.  PURE

Without a policy nothing runs. The first matching rule decides, within the policy's limits, which hold for every
assignment. A refusal lists every violation, so that one request to the site's administrator is enough.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from datetime import datetime

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.globs import fits_path
from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS, DataVolume, Rule
from fedjob.api.v1alpha1.site_job import AssignedTrainer

from ...resources.observed import moment
from ..common.allow_list import image_fits
from ..common.conditions import FALSE, TRUE, UNKNOWN, State
from . import approval, limits
from .limits import unlisted

_MAX_SHOWN = 200  # characters of a command in a message


def judge(
    policy: PolicySpec | None, spec: SiteJobSpec, now: datetime, kept_approval: str | None = None
) -> tuple[State, DataVolume | None]:
    """Return the condition Accepted, and the policy's entry for the job's data, None if the job names no data.

    kept_approval: the full digest that a short one in spec.approval stands for.
    """
    if policy is None:
        return State(
            UNKNOWN, "NoPolicy", "this namespace has no SitePolicy named default; no job runs without one"
        ), None
    if policy.suspend:
        return State(FALSE, "SiteSuspended", "the site is suspended (spec.suspend of the SitePolicy)"), None
    rule, against = _fitting(policy, spec, now)
    if rule is None:
        return State(FALSE, "Refused", "; ".join(against) or "the SitePolicy has no rules"), None
    entry = next((entry for entry in policy.data if entry.name == spec.data), None)
    if spec.data is not None and entry is None:
        return State(FALSE, "DataNotFound", f"spec.data of the SitePolicy has no entry {spec.data}"), None
    if entry is not None and spec.data_version not in (None, entry.version):
        has = f"version {entry.version}" if entry.version else "no version"
        return State(FALSE, "DataNotFound", f"data {entry.name} has {has}, expected {spec.data_version}"), None
    if rule.approval == "Automatic":
        return State(TRUE, "Accepted", f"rule {rule.name}"), entry
    return approval.word(rule.name, spec, kept_approval), entry


def _fitting(policy: PolicySpec, spec: SiteJobSpec, now: datetime) -> tuple[Rule | None, list[str]]:
    """Return the first matching rule, or None and all violations: of the limits, or of every rule."""
    against = list(limits.objections(policy, spec))
    if against:
        return None, against
    for rule in policy.rules:
        found = list(_objections(rule, spec, now))
        if not found:
            return rule, []
        against.append(f"rule {rule.name}: {', '.join(found)}")
    return None, against


def _objections(rule: Rule, spec: SiteJobSpec, now: datetime) -> Iterator[str]:
    trainer, until = spec.trainer, moment(rule.valid_until)
    if until is not None and now >= until:
        yield f"expired at {rule.valid_until}"
    yield from unlisted("hub", spec.trust_domain, "from.hubs", rule.from_.hubs)
    yield from unlisted("namespace", spec.job.namespace, "from.namespaces", rule.from_.namespaces)
    yield from unlisted("workflow", spec.workflow.type, "workflows", rule.workflows or DEFAULT_WORKFLOWS)
    yield from unlisted("data", spec.data, "data", rule.data)
    if not any(image_fits(entry, trainer.image) for entry in rule.images):
        yield f"image {trainer.image} is not allowed (images)"
    yield from _code(rule, trainer)
    if refused := [variable.name for variable in trainer.env if variable.name not in rule.env]:
        yield f"variables {', '.join(refused)} are not allowed (env)"
    yield from _references(rule, trainer)


def _references(rule: Rule, trainer: AssignedTrainer) -> Iterator[str]:
    """Check variables with values from the site's objects. The models refuse fedjob's own, with keys and code."""
    for variable in trainer.env:
        if (source := variable.value_from) is None:
            continue
        for kind, reference, field, listed in (
            ("Secret", source.secret_key_ref, "secrets", rule.secrets),
            ("ConfigMap", source.config_map_key_ref, "configMaps", rule.config_maps),
        ):
            if reference is not None and reference.name not in listed:
                yield f"variable {variable.name}: {kind} {reference.name} is not allowed ({field})"


def _code(rule: Rule, trainer: AssignedTrainer) -> Iterator[str]:
    """Check the code beside the image: files, and commands, as `python -c TEXT` contains code too."""
    denied = rule.inline_code == "Deny"
    if trainer.files and denied:
        yield "code in the job (trainer.files) is not allowed (inlineCode)"
    if rule.commands is None and not denied:
        return
    if not any(_command_fits(entry, trainer.command) for entry in rule.commands or ()):
        given = json.dumps(trainer.command, ensure_ascii=False)
        shown = given if len(given) <= _MAX_SHOWN else f"{given[:_MAX_SHOWN]}…"
        yield f"command {shown} is not allowed (commands" + (", required by inlineCode: Deny)" if denied else ")")


def _command_fits(entry: Sequence[str], command: Sequence[str]) -> bool:
    return len(entry) == len(command) and all(map(fits_path, entry, command))
