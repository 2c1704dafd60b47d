"""Rules of a SitePolicy: what each one has against an assignment.  PURE"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.globs import fits_path
from fedjob.api.limits import SMALL_INPUTS_BYTES
from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS, Rule
from fedjob.api.v1alpha1.site_job import AssignedTrainer
from fedjob.trust.policy.allow_list import image_fits
from fedjob.trust.policy.bases import count_input_bytes
from fedjob.trust.policy.budgets import Quote
from fedjob.trust.policy.checks import Checker, Result
from fedjob.trust.policy.submitter import Submitter, identify
from fedjob.trust.policy.verdict import Objection, unlisted

_MAX_SHOWN = 200  # characters of a command in a message


@dataclass(frozen=True)
class Match:
    """What one rule has against an assignment.

    origin: the rule is for other hubs or namespaces; the hub learns nothing of it. submitter: the job does not prove
    that one of the rule's people asks; the hub is told only this. objections: all others. who: who asks, as far
    as this rule knows. checks: none unless origin and submitter fit.
    """

    rule: Rule
    origin: tuple[Objection, ...]
    submitter: tuple[Objection, ...]
    objections: tuple[Objection, ...]
    who: Submitter
    checks: tuple[Result, ...]

    @property
    def fits(self) -> bool:
        """Whether the rule matches the assignment."""
        return not (self.origin or self.submitter or self.against)

    @property
    def against(self) -> tuple[Objection, ...]:
        """The objections, with those of the checks."""
        return (*self.objections, *(each.objection for each in self.checks if not each.passed))

    @property
    def decides(self) -> bool:
        """Whether the rule matches, or might if its checks had values. An error must not lead to a laxer rule."""
        return not (self.origin or self.submitter or self.objections) and all(c.passed or c.error for c in self.checks)


def tried(
    policy: PolicySpec, spec: SiteJobSpec, now: datetime, created: datetime, quote: Quote | None
) -> Iterator[Match]:
    """Yield the result of each rule, up to the first that decides. created: when the SiteJob was created."""
    checker = Checker(policy, spec, quote)
    for rule in policy.rules:
        origin = tuple(_origin(rule, spec))
        who, unproven = (Submitter(), ()) if origin else identify(policy, rule, spec, created, now)
        checks = () if origin or unproven else tuple(checker.results(rule, who))
        match = Match(rule, origin, unproven, tuple(_objections(rule, spec, now)), who, checks)
        yield match
        if match.decides:
            return


def seconds_to_expiry(valid_until: Iterable[str | None], now: datetime) -> float | None:
    """Return the time until the next of some rules expires, which can change a decision; None if none will."""
    left = [_seconds_left(each, now) for each in valid_until]
    return min((seconds for seconds in left if 0 < seconds < math.inf), default=None)


def _seconds_left(valid_until: str | None, now: datetime) -> float:
    try:
        return (datetime.fromisoformat(valid_until) - now).total_seconds() if valid_until else math.inf
    except ValueError:  # such as February 30, in a file that no API server has validated
        return 0.0


def _origin(rule: Rule, spec: SiteJobSpec) -> Iterator[Objection]:
    yield from unlisted("hub", spec.trust_domain, "from.hubs", rule.from_.hubs)
    yield from unlisted("namespace", spec.job.namespace, "from.namespaces", rule.from_.namespaces)


def _objections(rule: Rule, spec: SiteJobSpec, now: datetime) -> Iterator[Objection]:
    trainer = spec.trainer
    if _seconds_left(rule.valid_until, now) <= 0:
        yield Objection(f"expired at {rule.valid_until}")
    for name in spec.workflow.discloses_like():
        yield from unlisted("workflow", name, "workflows", rule.workflows or DEFAULT_WORKFLOWS, public=True)
    yield from unlisted("data", spec.data, "data", rule.data)
    if not any(image_fits(entry, trainer.image) for entry in rule.images):
        yield Objection(f"image {trainer.image} is not allowed (images)")
    yield from _code(rule, trainer)
    if spec.query is not None and rule.inline_code == "Deny":
        yield Objection("code in the job (sites[].query) is not allowed (inlineCode)")
    if spec.base is not None:
        yield from unlisted("base model", spec.base.digest, "bases", rule.allowed_bases)
    if spec.inputs and rule.allowed_bases is not None:
        if rule.approval == "Automatic":
            yield Objection("inputs need a person's approval, or a rule that allows any base model (bases)")
        elif count_input_bytes(spec) > SMALL_INPUTS_BYTES.value:
            yield Objection("inputs of this size need a rule that allows any base model (bases)")
    refused = [variable.name for variable in trainer.env if variable.name not in rule.env]
    if refused and rule.allowed_env is not None:
        yield Objection(f"variables {', '.join(refused)} are not allowed (env)")
    yield from _references(rule, trainer)


def _references(rule: Rule, trainer: AssignedTrainer) -> Iterator[Objection]:
    """Check variables with values from the site's objects. The models refuse fedjob's own, with keys and code."""
    for variable in trainer.env:
        if (source := variable.value_from) is None:
            continue
        for kind, reference, field, listed in (
            ("Secret", source.secret_key_ref, "secrets", rule.secrets),
            ("ConfigMap", source.config_map_key_ref, "configMaps", rule.config_maps),
        ):
            if reference is not None and reference.name not in listed:
                yield Objection(f"variable {variable.name}: {kind} {reference.name} is not allowed ({field})")


def _code(rule: Rule, trainer: AssignedTrainer) -> Iterator[Objection]:
    """Check the code beside the image: files, and commands, as `python -c TEXT` contains code too."""
    denied = rule.inline_code == "Deny"
    if trainer.files and denied:
        yield Objection("code in the job (trainer.files) is not allowed (inlineCode)")
    if rule.commands is None and not denied:
        return
    if not any(_command_fits(entry, trainer.command) for entry in rule.commands or ()):
        given = json.dumps(trainer.command, ensure_ascii=False)
        shown = given if len(given) <= _MAX_SHOWN else f"{given[:_MAX_SHOWN]}…"
        yield Objection(
            f"command {shown} is not allowed (commands" + (", required by inlineCode: Deny)" if denied else ")")
        )


def _command_fits(entry: Sequence[str], command: Sequence[str]) -> bool:
    return len(entry) == len(command) and all(map(fits_path, entry, command, strict=True))
