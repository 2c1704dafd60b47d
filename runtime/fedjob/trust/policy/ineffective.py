"""Settings of a SitePolicy that look like a protection, but restrict no job.  PURE

Such a policy stays valid: it may be harmless, as with a budget for data that is added later.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fedjob.api import JobSpec, PolicySpec
from fedjob.api.globs import fits_path
from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS, AllowedImage, Rule
from fedjob.trust.policy.publication import list_unpublished

_MOST_IMAGE_PAIRS = 16  # of two rules, for which wildcards are compared; the operator does this for every pair of rules


def settings(policy: PolicySpec) -> Iterator[str]:
    """Yield a line for each setting without effect: its path in the spec, the cause and the fix."""
    for at, budget in enumerate(policy.budgets):
        if all(volume.budget != budget.name for volume in policy.data):
            yield f"budgets[{at}]: {budget.name} covers no data; set `budget: {budget.name}` in an entry of data"

    required = {name for rule in policy.rules for name in rule.from_.issuers or ()}
    for at, issuer in enumerate(policy.issuers):
        if policy.rules and issuer.name not in required:
            yield f"issuers[{at}]: no rule requires a token from {issuer.name}; list it in from.issuers of a rule"

    volumes = {volume.name for volume in policy.data}
    for at, rule in enumerate(policy.rules):
        for name in rule.data or ():
            if name not in volumes:
                yield f"rules[{at}].data: no entry of data is named {name}; correct the name, or add the entry"
        if why := _why_bypassed(policy, at):
            yield f"rules[{at}]: {why}"
    if policy.webhook is not None and policy.webhook.model_fields_set and policy.webhook.secret is None:
        yield "webhook: no message is sent; name the Secret with the URL in webhook.secret"
    yield from list_unpublished(policy)


def unmasked_initial_model(policy: PolicySpec, job: JobSpec) -> str:
    """Return a line if a site that requires secure aggregation may be asked for the initial model, else "".

    The job is not refused: most offered models are random or zero, and nothing tells them from a fitted one.
    """
    if not job.privacy.masks or job.model.initial is not None or not job.workflow.traits.starts_from_model:
        return ""
    if policy.limits.exchange.secure_aggregation != "Required":
        return ""
    return (
        "limits.exchange.secureAggregation: the job has no spec.model.initial, so the initial model that a "
        "script offers in fedjob.init leaves unmasked; make sure that it is not fitted to the site's data, or "
        "set spec.model.initial"
    )


def _why_bypassed(policy: PolicySpec, at: int) -> str:
    """Return how another rule makes the demands of this one void, or ""."""
    rule = policy.rules[at]
    for earlier in policy.rules[:at]:
        if _accepts_all_of(earlier, rule, policy):
            return f"{rule.name} never applies, as the earlier rule {earlier.name} matches all its jobs; move it up"
    has_conditions = rule.checks or rule.from_.issuers or rule.from_.submitters
    for later in policy.rules[at + 1 :] if has_conditions else ():
        # A later rule with another kind of approval is a deliberate fallback.
        if later.approval == rule.approval and _accepts_all_of(later, rule, policy) and _is_laxer(later, rule):
            return f"the conditions of {rule.name} reject no job, as the rule {later.name} lacks them; narrow that rule"
    return ""


def _is_laxer(rule: Rule, other: Rule) -> bool:
    return (rule.checks, rule.from_) != (other.checks, other.from_)


def _accepts_all_of(wide: Rule, narrow: Rule, policy: PolicySpec) -> bool:
    """Return whether a rule provably matches every job that another one matches."""
    expressions = [{check.expression for check in rule.checks} for rule in (wide, narrow)]
    if wide.valid_until not in (None, narrow.valid_until) or not expressions[0] <= expressions[1]:
        return False
    if wide.from_.submitters is not None and wide.from_.issuers != narrow.from_.issuers:
        return False  # a token and the hub may give the same person different names
    volumes = [volume.name for volume in policy.data]
    lists = (
        (wide.from_.hubs, narrow.from_.hubs),
        (wide.from_.namespaces, narrow.from_.namespaces),
        (wide.from_.issuers, narrow.from_.issuers),
        (wide.from_.submitters, narrow.from_.submitters),
        (wide.workflows or DEFAULT_WORKFLOWS, narrow.workflows or DEFAULT_WORKFLOWS),
        (wide.data, volumes if narrow.data is None and volumes else narrow.data),
        (wide.allowed_env, narrow.allowed_env),
        (wide.allowed_bases, narrow.allowed_bases if narrow.bases else ()),
        (wide.secrets, narrow.secrets),
        (wide.config_maps, narrow.config_maps),
    )
    if not all(_includes(*pair) for pair in lists) or not _has_code(wide, narrow):
        return False
    if len(wide.images) * len(narrow.images) > _MOST_IMAGE_PAIRS:
        return set(narrow.images) <= set(wide.images)
    return all(any(_has_image(entry, image) for entry in wide.images) for image in narrow.images)


def _includes(wide: Iterable[object] | None, narrow: Iterable[object] | None) -> bool:
    """Compare two allow lists; None allows everything."""
    return wide is None or (narrow is not None and set(narrow) <= set(wide))


def _has_image(wide: AllowedImage, narrow: AllowedImage) -> bool:
    return fits_path(wide.repository, narrow.repository) and _includes(wide.digests or None, narrow.digests or None)


def _has_code(wide: Rule, narrow: Rule) -> bool:
    if (wide.inline_code, narrow.inline_code) == ("Deny", "Allow"):
        return False
    return _includes(_commands(wide), _commands(narrow))


def _commands(rule: Rule) -> tuple[tuple[str, ...], ...] | None:
    return () if rule.commands is None and rule.inline_code == "Deny" else rule.commands
