"""CEL validation rules of the CustomResourceDefinitions, by the path of the value that they check.  PURE

The rules within a FederatedJob repeat those of `fedjob.api`, so that the API server rejects the same jobs as a
local run. Only the API server has rules with `oldSelf`, because only it sees both versions, and those on the resources of
pods, which a local run ignores.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fedjob.api import Differential, FederatedJob, FederatedSite, Privacy
from fedjob.api.v1alpha1.database import PASSWORD_PARAMETER
from fedjob.api.v1alpha1.job import Trainer
from fedjob.api.v1alpha1.names import CHILD_PREFIX, OWN_SECRETS
from fedjob.api.v1alpha1.privacy import FEWEST_MASKED, MOST_MASKED
from fedjob.api.v1alpha1.workflow_lists import (
    AVERAGING,
    CROSS_SITE,
    ENCRYPTED,
    MASKED,
    NOISED,
    REPLACING,
    SCORING,
    UNSCORED,
    WITHOUT_EVALUATORS,
    WITHOUT_MODEL,
)
from fedjob.api.v1alpha1.workflows.boosted_trees import OF_SUMS, OF_TREES

from .unchanged import unchanged


@dataclass(frozen=True)
class Rule:
    """A CEL expression that must hold, and the error message if it does not.

    message_expression: CEL that chooses the message. on_create: `oldSelf` is optional, so that new values are checked too.
    """

    expression: str
    message: str
    message_expression: str = ""
    on_create: bool = False


_REQUIRED: Final = "size(self.sites.filter(site, site.required))"
_EVALUATES: Final = "site.?evaluateOnly.orValue(false)"
_TRAINING: Final = f"size(self.sites.filter(site, !{_EVALUATES}))"
_ASKED: Final = f"(self.workflow.clientsPerRound == 0 ? {_TRAINING} : self.workflow.clientsPerRound)"
_MOST: Final = f"(self.workflow.close == 'Quorum' && {_ASKED} == 2 ? 1 : {_ASKED} / 2 + 1)"  # more than half
_MASKS: Final = "self.?privacy.?secureAggregation.orValue('') == 'Masks'"
_NOISE: Final = "self.?privacy.?differential.hasValue()"
_LEAST: Final = (  # `fedjob.api.v1alpha1.workflow.least_results`
    f"(has(self.workflow.quorum) ? self.workflow.quorum : {_REQUIRED} > {_MOST} ? {_REQUIRED} : {_MOST})"
)
_EVALUATION: Final = (  # `Workflow.only_evaluates`
    f"(self.workflow.?rounds.orValue(1) == 0 && !(self.workflow.type in {list(CROSS_SITE)}))"
)
_SENDS_METRICS: Final = f"self.?privacy.?metrics.orValue({_NOISE} ? 'Withhold' : 'Send') == 'Send'"
_FLAT: Final = "!has(self.server) || self.server.aggregators == 0"
_STOPPED: Final = (  # it has no server, and will have a new attempt. The operator writes this before it starts one
    "(has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, "
    "c.type == 'Failed' && c.status == 'True' || c.type == 'Admitted' && c.reason in ['Suspended', 'Resuming']))"
)
_ENDED: Final = f"has(oldSelf.status) && has(oldSelf.status.completionTime) && !{_STOPPED}"  # for good
_STARTED: Final = "has(oldSelf.status) && has(oldSelf.status.startTime)"
_PAUSED: Final = f"self.spec.suspend && oldSelf.spec.suspend || {_STOPPED}"
_UNPLACED: Final = [  # states of a job whose pods are refused or fit no node; the operator replaces them after an edit
    "QuotaExceeded", "LimitRange", "PodSecurity", "WebhookDenied", "PodRefused", "Forbidden", "Unschedulable",
    "NodesTainted", "NodesUnsuitable",
]  # fmt: skip
_STUCK: Final = f"oldSelf.status.?state.orValue('') in {_UNPLACED}"
_SERVER_STUCK: Final = f"{_STUCK} && !oldSelf.status.?server.?ready.orValue(false)"
_ENDED_MESSAGE: Final = (
    "spec: the job has ended and cannot run again; create a job with another name, whose model.initial.fromJob may "
    "name this one. Its study, workflow, trainer, sites, model, privacy, accept, scheduling and server (except "
    "server.storage.size) are fixed"
)


def _same(*paths: str) -> str:
    return unchanged(FederatedJob, *paths)


def _fixed(when: str, same: str, message: str) -> Rule:
    """Return the rule that `same` holds for a job that has ended, and for one that has started while `when` holds."""
    return Rule(
        f"self.spec == oldSelf.spec || !({_ENDED} || {_STARTED} && {when}) || {same}",
        message,
        f"{_ENDED} ? {_ENDED_MESSAGE!r} : {message!r}",
    )


def _only_if(when: str, same: str, message: str) -> Rule:
    """Return `_fixed` for an expression that reads fields which exist only while `when` holds."""
    return _fixed("true", f"!({when}) || {same}", message)


def present(root: str, path: str) -> str:
    """Return an expression for the presence of a path. It checks each part, as `has` fails on a missing parent."""
    first, *names = path.split(".") if path.startswith("spec.") else ("", *path.split("."))
    place, found = ".".join(filter(None, (root, first))), []
    for name in names:
        place = f"{place}.{name}"
        found.append(f"has({place})")
    return f"({' && '.join(found)})"


_SCRIPT: Final = [f"trainer.{field.alias}" for name, field in Trainer.model_fields.items() if name != "resources"]
_WORKFLOW: Final[Mapping[str, tuple[Rule, ...]]] = {
    "workflow.stopWhen": (
        Rule("has(self.value) || has(self.patienceRounds)", "must set value, patienceRounds or both"),
    ),
}
_TOLERATION: Final = (
    Rule("has(self.key) || self.operator == 'Exists'", "operator: must be Exists if key is not set"),
    Rule(
        "!has(self.value) || self.value == '' || self.operator == 'Equal'",
        "value: must be empty if operator is Exists",
    ),
)
_EXCLUSIVE: Final = "(name.contains('/') && !name.contains('kubernetes.io/') || name.startsWith('hugepages-'))"
_LIMITED: Final = "name in self.?limits.orValue({})"
_EXCESS: Final = "quantity(string(self.requests[name])).compareTo(quantity(string(self.limits[name])))"
_KEPT: Final = "[oldSelf] == [optional.of(self)]"  # earlier definitions accepted such a value, so a job may have it
_RESOURCES: Final = (  # as Kubernetes checks them in a pod
    Rule(
        f"{_KEPT} || !has(self.requests) || self.requests.all(name, !{_EXCLUSIVE} || {_LIMITED} && {_EXCESS} == 0)",
        "limits: must equal requests for a GPU, any other extended resource and huge pages; set only the limit, such "
        "as limits: {nvidia.com/gpu: 1}",
        on_create=True,
    ),
    Rule(
        f"{_KEPT} || !has(self.requests) || self.requests.all(name, {_EXCLUSIVE} || !({_LIMITED}) || {_EXCESS} <= 0)",
        "requests: must be at most the limit of the same resource",
        on_create=True,
    ),
    Rule(
        f"{_KEPT} || !has(self.limits) || self.limits.all(name, !name.contains('/') || name.contains('kubernetes.io/')"
        " || double(int(quantity(string(self.limits[name])).asApproximateFloat()))"
        " == quantity(string(self.limits[name])).asApproximateFloat())",
        "limits: must be a whole number for a GPU or any other extended resource",
        on_create=True,
    ),
)
_NOT_OWN: Final = f"!self.startsWith('{CHILD_PREFIX}') && !(self in {list(OWN_SECRETS)})"
_OTHERS: Final = f"must not be an object owned by fedjob; names starting with {CHILD_PREFIX} are reserved"


def _environment(path: str) -> dict[str, tuple[Rule, ...]]:
    source = f"{path}.valueFrom"
    return {
        path: (Rule("has(self.value) != has(self.valueFrom)", "must set exactly one of value and valueFrom"),),
        f"{path}.name": (Rule("!self.startsWith('FEDJOB_')", "must not start with the reserved prefix FEDJOB_"),),
        source: (
            Rule(
                "has(self.secretKeyRef) != has(self.configMapKeyRef)",
                "must set exactly one of secretKeyRef and configMapKeyRef",
            ),
        ),
        f"{source}.secretKeyRef.name": (Rule(_NOT_OWN, _OTHERS),),
        f"{source}.configMapKeyRef.name": (Rule(_NOT_OWN, _OTHERS),),
    }


_STUDY: Final[Mapping[str, tuple[Rule, ...]]] = {
    "study.scope.vary[]": (
        Rule(
            "has(self.values) ? !has(self.min) && !has(self.max) : has(self.min) && has(self.max) && self.min <= self.max",
            "must set either values, or min and max with min <= max",
        ),
    ),
}
_TRAINER: Final[Mapping[str, tuple[Rule, ...]]] = {
    "trainer.files": (
        Rule(
            "self.map(name, size(bytes(self[name]))).sum() <= 262144",
            "must have at most 262144 bytes in total; put larger code in the image",
        ),
        Rule(
            "self.all(name, !self.exists(other, other.startsWith(name + '/')))",
            "must not use the name of a file as the folder of another",
        ),
    ),
    **_environment("trainer.env[]"),
    "scheduling.tolerations[]": _TOLERATION,
}  # fmt: skip


_FAILURES: Final[Mapping[str, tuple[Rule, ...]]] = {
    "rules": (
        Rule("self.all(rule, self.exists_one(other, other.name == rule.name))", "name: must be unique"),
    ),
    "rules[]": (
        Rule(
            "has(self.onExitCodes) != (has(self.onReasons) && size(self.onReasons) > 0)",
            "must set exactly one of onExitCodes and onReasons",
        ),
        Rule(
            "self.action != 'FailSite' || self.role == 'Client'",
            "action: must be Restart, Ignore or FailJob if role is Server",
        ),
    ),
}  # fmt: skip


# Without colludingSites, a quorum that is too low for one colluder means none: `fedjob.api.v1alpha1.privacy.collusion`.
_COLLUDING: Final = "self.privacy.?colludingSites.orValue(0)"
_PRIVACY: Final = (
    Rule(
        f"{_MASKS} || !self.?privacy.?colludingSites.hasValue()",
        "privacy.colludingSites: must not be set unless secureAggregation is Masks",
    ),
    Rule(
        f"!({_MASKS}) || self.workflow.type in {list(MASKED)}",
        f"privacy.secureAggregation: must be None unless the workflow needs only a sum: {', '.join(MASKED)}",
    ),
    Rule(
        f"!({_MASKS}) || !self.workflow.?options.?drift.orValue(false)",
        "privacy.secureAggregation: must be None with workflow.options.drift, which reads single updates",
    ),
    Rule(
        f"!({_MASKS}) || {_ASKED} >= {FEWEST_MASKED} && {_ASKED} <= {MOST_MASKED}",
        f"sites, workflow.clientsPerRound: a round must have {FEWEST_MASKED} to {MOST_MASKED} sites with secure "
        "aggregation",
    ),
    Rule(
        f"!({_MASKS}) || {_COLLUDING} == 0 || {_COLLUDING} + 2 <= {_ASKED}",
        "privacy.colludingSites: must be at most the number of sites in a round minus 2",
    ),
    Rule(
        f"!({_MASKS}) || !has(self.workflow.quorum) || self.workflow.quorum >= {FEWEST_MASKED}"
        f" && self.workflow.quorum >= {_COLLUDING} + 2 && 2 * self.workflow.quorum > {_ASKED} + {_COLLUDING}",
        f"workflow.quorum: with secure aggregation, must be at least {FEWEST_MASKED}, at least privacy.colludingSites "
        "+ 2, and more than half of the sites in a round and colludingSites together",
    ),
    Rule(
        f"!({_MASKS}) || self.workflow.close != 'Quorum' || has(self.workflow.quorum)"
        f" || {_ASKED} > self.privacy.?colludingSites.orValue(1) + 2 && {_ASKED} > {FEWEST_MASKED}"
        " && self.workflow.type != 'Statistics'",
        "workflow.close: must be Deadline if a secure sum needs all sites of a round",
    ),
    Rule(
        f"!({_MASKS}) || self.?model.?exchange.?params.orValue('') != 'Int8Diff'",
        "model.exchange.params: must not be Int8Diff with secure aggregation, whose numbers have 32 bits",
    ),
    Rule(f"!({_MASKS}) || {_FLAT}", "server.aggregators: must be 0 with secure aggregation; they read single updates"),
    Rule(
        f"!{_NOISE} || self.workflow.type in {list(NOISED)}",
        f"privacy.differential: must not be set unless sites send only an update a round: {', '.join(NOISED)}",
    ),
    Rule(
        f"!{_NOISE} || self.?model.?initial.hasValue()",
        "model.initial: must be set with privacy.differential; a model that a site offers could depend on its data",
    ),
    Rule(
        f"{_NOISE} || self.sites.all(site, !has(site.examples))",
        "sites[].examples: must not be set without privacy.differential",
    ),
    Rule(
        f"!{_NOISE} || self.sites.all(site, has(site.examples) || {_EVALUATES})"
        " || self.privacy.differential.unit == 'Site' && self.sites.all(site, !has(site.examples))",
        "sites[].examples: must be set for every site; only with the unit Site may all omit it",
    ),
)
_DIFFERENTIAL: Final = (
    Rule(
        "self.unit == 'Record' || !has(self.batchSize) && !has(self.stepsPerRound)",
        "batchSize, stepsPerRound: must not be set with the unit Site, which adds noise once a round",
    ),
)
_NOISED_EVER: Final = " || ".join(f"{each}.spec.?privacy.?differential.hasValue()" for each in ("self", "oldSelf"))
_NOISED_STILL: Final = _NOISED_EVER.replace("||", "&&")
_NOISE_FIELDS: Final = [
    *(f"privacy.{field.alias}" for name, field in Privacy.model_fields.items() if name != "differential"),
    *(
        f"privacy.differential.{field.alias}"
        for name, field in Differential.model_fields.items()
        if name not in ("epsilon", "calibration")
    ),
]
_EPSILON: Final = "@.spec.privacy.differential.epsilon"
_CALIBRATED: Final = (  # `Differential.calibrated_for`
    f"@.spec.privacy.differential.?calibration.?epsilon.orValue({_EPSILON})",
    "@.spec.privacy.differential.?calibration.?rounds.orValue(@.spec.workflow.rounds)",
)
_SAMPLED: Final = _ASKED.replace("self.", "@.spec.")
_MASKED: Final = _MASKS.replace("self.", "@.spec.")
_WITHSTANDS_ONE: Final = f"@.spec.workflow.?quorum.orValue({_SAMPLED}) > ({_SAMPLED} + 1) / 2"


def _new(value: str) -> str:
    return value.replace("@", "self")


def _old(value: str) -> str:
    return value.replace("@", "oldSelf")


_PRIVACY_CHANGES: Final = (  # as `fedjob.jobfile.changes` refuses them
    _fixed(
        f"({_NOISED_EVER})",
        _same(*_NOISE_FIELDS),
        "spec.privacy: with privacy.differential, only its epsilon and calibration can be changed once the job has "
        "started; create a new job",
    ),
    _only_if(
        _NOISED_STILL,
        " && ".join(f"{_new(value)} >= {_old(value)}" for value in (_EPSILON, "@.spec.workflow.rounds")),
        "spec: with privacy.differential, workflow.rounds and epsilon can only be raised once the job has started",
    ),
    _only_if(
        _NOISED_STILL,
        " && ".join(f"{_new(value)} == {_old(value)}" for value in _CALIBRATED),
        "spec.privacy.differential.calibration: must have the epsilon and workflow.rounds that the job began with, "
        "because they set the noise; fedjob submit then names the epsilon that more rounds need",
    ),
    _fixed(
        f"({_NOISED_EVER})",
        "self.spec.sites.all(a, oldSelf.spec.sites.all(b, a.name != b.name || a.?examples.orValue(0) == "
        "b.?examples.orValue(0)))",
        "spec.sites[].examples: cannot be changed once the job has started, because it sets the site's noise",
    ),
    _only_if(
        f"{_new(_MASKED)} && {_old(_MASKED)} && !has(self.spec.privacy.colludingSites)",
        f"{_new(_WITHSTANDS_ONE)} || oldSelf.spec.privacy.?colludingSites.orValue({_old(_WITHSTANDS_ONE)} ? 1 : 0) == 0",
        "spec.workflow.quorum: must be more than half of the sites in a round and one colluding site together, or the "
        "masks would no longer withstand that site (privacy.colludingSites); raise it",
    ),
)


_MASKS_NEED_ALL: Final = f"!({_MASKS}) || self.workflow.?quorum.orValue({_TRAINING}) == {_TRAINING}"
_TREES: Final = "self.workflow.type == 'BoostedTrees'"
_OBJECTIVE: Final = "self.workflow.?options.?objective.orValue('')"
_BOOSTED_TREES: Final = tuple(
    Rule(f"!({_TREES}) || {expression}", message)
    for expression, message in (
        (
            "self.workflow.clientsPerRound == 0 && self.workflow.close == 'Deadline' && !has(self.workflow.maxExamples)",
            "workflow: clientsPerRound, close and maxExamples must not be set for BoostedTrees, which sums all sites",
        ),
        (
            f"({_OBJECTIVE} == 'MultiClass') == self.workflow.?options.?classes.hasValue()",
            "workflow.options.classes: must be set if, and only if, the objective is MultiClass",
        ),
        (
            "size(self.workflow.?options.?classWeights.orValue([])) in "
            f"[0, {_OBJECTIVE} == 'Regression' ? 0 : self.workflow.?options.?classes.orValue(2)]",
            "workflow.options.classWeights: must have one weight for each class, and none with the objective Regression",
        ),
        (
            "!self.?model.?exchange.hasValue()"
            " || self.model.exchange.params == 'Full' && self.model.exchange.dtype == 'Keep'"
            " && string(self.model.exchange.maxBytes) == '256Gi' && !has(self.model.exchange.buffers)"
            " && size(self.model.exchange.?include.orValue([])) == 0",
            "model.exchange: must not be set for BoostedTrees, which exchanges no weights",
        ),
        (
            f"!self.?model.?initial.hasValue() || {_EVALUATION} && !has(self.model.initial.object)",
            "model.initial: must not be set for BoostedTrees, except with path or fromJob to evaluate a model with "
            "workflow.rounds: 0",
        ),
        (_MASKS_NEED_ALL, "workflow.quorum: must be the number of sites for BoostedTrees with secure aggregation"),
    )
)
_REGRESSION: Final = tuple(
    Rule(f"self.workflow.type != 'Regression' || {expression}", message)
    for expression, message in (
        (
            "self.workflow.clientsPerRound == 0 && self.workflow.close == 'Deadline' && !has(self.workflow.maxExamples)"
            " && !has(self.workflow.stopWhen)",
            "workflow: clientsPerRound, close, maxExamples and stopWhen must not be set for Regression",
        ),
        (_MASKS_NEED_ALL, "workflow.quorum: must be the number of sites for Regression with secure aggregation"),
    )
)
_COX: Final = "self.family == 'Cox'"
_REGRESSION_OPTIONS: Final = tuple(
    Rule(f"!has(self.family) || {expression}", message)
    for expression, message in (
        (
            "has(self.predictors) && size(self.predictors) > 0 || self.?scriptTerms.orValue(false)",
            "predictors: must have at least one entry unless scriptTerms is true",
        ),
        (f"({_COX}) == has(self.time)", "time: must be set if, and only if, the family is Cox"),
        (
            "!has(self.time) || !(self.time in [self.?outcome.orValue(''), self.?weights.orValue(''),"
            " self.?offset.orValue('')]) && (!has(self.predictors) || self.predictors.all(p, p.name != self.time))",
            "time: must be a column that the model does not use otherwise",
        ),
        (
            f"!self.?siteEffects.orValue(false) || !({_COX})",
            "siteEffects: must be false with the family Cox, which is stratified by site",
        ),
        (
            "!self.?siteEffects.orValue(false) || self.?thresholds.orValue('') != 'Pooled'",
            "siteEffects: must be false with thresholds: Pooled, which allows no results by site",
        ),
        (
            "!has(self.outcomeCategories) || size(self.outcomeCategories) < 2"
            " || [string(self.outcomeCategories[0])] != [string(self.outcomeCategories[1])]",
            "outcomeCategories: must be two different values",
        ),
    )
)
_POOLED: Final = "self.workflow.?options.?thresholds.orValue('') == 'Pooled'"
_THRESHOLDS: Final = (
    Rule(
        f"!({_POOLED}) || {_MASKS}",
        "privacy.secureAggregation: must be Masks with workflow.options.thresholds: Pooled; the server would "
        "otherwise read each site's small cells",
    ),
    Rule(
        f"self.workflow.type != 'Statistics' || !({_MASKS}) || {_POOLED}",
        "workflow.options.thresholds: must be Pooled for Statistics with secure aggregation",
    ),
    Rule(
        f"self.workflow.type != 'Statistics' || {_MASKS_NEED_ALL}",
        "workflow.quorum: must be the number of sites for Statistics with secure aggregation",
    ),
)
_ALONE: Final = Rule(
    "self.workflow.type != 'Alone' || self.workflow.clientsPerRound == 0 && self.workflow.close == 'Deadline'",
    "workflow: clientsPerRound and close must not be set for Alone",
)
_EVALUATORS: Final = tuple(
    Rule(f"!self.sites.exists(site, {_EVALUATES}) || {expression}", message)
    for expression, message in (
        (
            f"!(self.workflow.type in {list(WITHOUT_EVALUATORS)})",
            f"sites[].evaluateOnly: must be false for {', '.join(WITHOUT_EVALUATORS)}, whose server holds no global model",
        ),
        (
            f"{_TRAINING} > 0 || {_EVALUATION}",
            "sites[].evaluateOnly: must be false for at least one site; to evaluate an existing model, set workflow to "
            "{rounds: 0} and name the model in model.initial",
        ),
        (
            "self.?privacy.?metrics.orValue('') != 'Withhold'",
            "privacy.metrics: must not be Withhold, because a site with evaluateOnly sends nothing but metrics",
        ),
    )
)
_ONLY_EVALUATION: Final = tuple(
    Rule(f"!{_EVALUATION} || {expression}", message)
    for expression, message in (
        (
            "self.?model.?initial.hasValue()",
            "spec.workflow.rounds: must be at least 1 unless model.initial names a model to evaluate",
        ),
        (
            "self.workflow.?options.?evaluate.orValue(true) && self.?privacy.?metrics.orValue('') != 'Withhold'",
            "workflow.options.evaluate, privacy.metrics: must not be false or Withhold with workflow.rounds: 0, because "
            "the scores are the job's result",
        ),
        (
            "!has(self.workflow.stopWhen) && self.workflow.clientsPerRound == 0 && self.workflow.close == 'Deadline'"
            f" && !self.?model.?best.hasValue() && !{_NOISE} && ({_FLAT})",
            "workflow.stopWhen, workflow.clientsPerRound, workflow.close, model.best, privacy.differential, "
            "server.aggregators: must not be set with workflow.rounds: 0, because no site trains",
        ),
    )
)
_OPERATING_POINT: Final = Rule(
    f"!self.?model.?operatingPoint.hasValue() || {_SENDS_METRICS} && !(self.workflow.type in {list(WITHOUT_MODEL)})",
    f"model.operatingPoint: must not be set if the sites withhold their metrics, or for {', '.join(WITHOUT_MODEL)}, "
    "which score no model",
)
_WAS_TREES: Final = _TREES.replace("self.", "oldSelf.spec.")
_TREE_CHANGES: Final = (  # as `fedjob.jobfile.changes` refuses them
    _only_if(
        _WAS_TREES,
        _same(*OF_TREES),
        "spec.workflow.options: objective, classes and bins cannot be changed once the job has started; create a new job",
    ),
    _only_if(
        f"{_WAS_TREES} && {_new(_MASKED)} && {_old(_MASKED)}",
        "size(self.spec.sites) == size(oldSelf.spec.sites)"
        " && self.spec.sites.all(a, oldSelf.spec.sites.exists(b, a.name == b.name))"
        " && [self.spec.privacy.?metrics.orValue('Send')] == [oldSelf.spec.privacy.?metrics.orValue('Send')]"
        f" && {_same(*OF_SUMS)}",
        "spec: BoostedTrees with secure aggregation keeps its sites, privacy.metrics and its options except "
        "learningRate and maxDepth, because a site answers each sum once; create a new job",
    ),
)


def _below(path: str, rules: Mapping[str, tuple[Rule, ...]]) -> dict[str, tuple[Rule, ...]]:
    return {f"{path}.{name}": found for name, found in rules.items()}


JOB: Final[Mapping[str, tuple[Rule, ...]]] = {
    "": (
        Rule(
            "size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
            "metadata.name: must have at most 40 lower-case letters, digits and '-', starting with a letter and "
            "ending with a letter or digit",
        ),
        Rule(
            "self.spec.?model.?initial.?fromJob.orValue('') != self.metadata.name",
            "spec.model.initial.fromJob: must name an earlier job; give this one another metadata.name",
        ),
        Rule(
            "!has(self.spec.inputs) || self.spec.inputs.all(input, input.fromJob != self.metadata.name)",
            "spec.inputs: must name earlier jobs; give this one another metadata.name",
        ),
        Rule(f"!({_ENDED}) || self.spec.sites == oldSelf.spec.sites || {_same('sites')}", _ENDED_MESSAGE),
        _fixed(
            "true",
            _same("workflow.type", "model", "inputs", "server.storage.storageClassName", "server.aggregators"),
            "spec: workflow.type, model, inputs, server.aggregators and server.storage.storageClassName "
            "cannot be changed once the job has started; create a new job",
        ),
        _fixed(
            f"!{_STOPPED}",
            "self.spec.sites.map(site, site.name) == oldSelf.spec.sites.map(site, site.name)",
            "spec.sites: sites can only be added or removed while the job is stopped; set suspend to true, wait until "
            "its state is Suspended, change the sites, then resume it (fedjob suspend; fedjob submit --resume)",
        ),
        _fixed(
            "true",
            " && ".join(
                f"!sets.intersects({one}.spec.sites.map(site, {_EVALUATES}, site.name),"
                f" {other}.spec.sites.map(site, !{_EVALUATES}, site.name))"
                for one, other in (("self", "oldSelf"), ("oldSelf", "self"))
            ),
            "spec.sites[].evaluateOnly: cannot be changed once the job has started; restore it, or remove the site",
        ),
        _fixed(
            "true",
            " == ".join(_EVALUATION.replace("self.", f"{version}.spec.") for version in ("self", "oldSelf")),
            "spec.workflow.rounds: cannot be changed to or from 0 once the job has started; create a new job",
        ),
        *_PRIVACY_CHANGES,
        *_TREE_CHANGES,
        _fixed(
            f"!({_PAUSED})",
            f"{_same('workflow', 'privacy', 'accept', 'study', *_SCRIPT, 'server.summation', 'server.exposure')}"
            f" && (!({_ENDED}) && {_STUCK} || {_same('trainer.resources', 'scheduling')})"
            f" && (!({_ENDED}) && {_SERVER_STUCK} || {_same('server.resources', 'server.scheduling')})",
            "spec: study, workflow, privacy, accept, trainer, scheduling and server (except server.storage.size) can "
            "only be changed while the job is paused; set suspend to true first",
        ),
    ),
    "spec": (
        Rule(
            f"!has(self.workflow.quorum) || self.workflow.quorum <= {_TRAINING}",
            "workflow.quorum: must be at most the number of sites that train",
        ),
        Rule(
            f"!has(self.workflow.quorum) || self.workflow.quorum >= {_REQUIRED}",
            "workflow.quorum: must be at least the number of required sites",
        ),
        Rule(
            f"self.workflow.clientsPerRound <= {_TRAINING}",
            "workflow.clientsPerRound: must be at most the number of sites that train, or 0 for all",
        ),
        Rule(
            f"self.workflow.clientsPerRound == 0 || self.workflow.clientsPerRound >= {_LEAST}",
            "workflow.clientsPerRound: must be at least the quorum, or 0 for all",
        ),
        Rule(
            f"self.workflow.close != 'Quorum' || {_ASKED} > {_LEAST}",
            "workflow.close: must be Deadline unless the quorum is below the number of sampled sites",
        ),
        Rule(
            f"self.?model.?masterWeights.orValue(true) || self.workflow.type in {list(REPLACING)}"
            f" && self.?model.?exchange.?params.orValue('Full') == 'Full' && !({_MASKS}) && !{_NOISE}",
            "model.masterWeights: must be true with differences, secure aggregation or differential privacy, and in "
            f"workflows other than {', '.join(REPLACING)}",
        ),
        Rule(
            f"{_FLAT} || self.server.aggregators <= {_TRAINING}",
            "server.aggregators: must be at most the number of sites that train",
        ),
        Rule(
            f"{_FLAT} || self.workflow.type in {list(AVERAGING)}",
            f"server.aggregators: must be 0 unless the workflow needs only a mean: {', '.join(AVERAGING)}",
        ),
        Rule(
            f"{_FLAT} || !{present('self', 'workflow.options.drift')} || !self.workflow.options.drift",
            "server.aggregators: must be 0 with workflow.options.drift, which reads each update",
        ),
        Rule(
            f"!{present('self', 'model.best')} || !(self.workflow.type in {list(UNSCORED)})"
            f" && (!{present('self', 'workflow.options.publish')} || self.workflow.options.publish)",
            f"model.best: must not be set for {', '.join(UNSCORED)}, which score no global model in their rounds, "
            "or with workflow.options.publish false",
        ),
        Rule(
            f"self.?privacy.?peerEncryption.orValue('') != 'Required' || self.workflow.type in {list(ENCRYPTED)}"
            f" || {_MASKS}",
            "privacy.peerEncryption: must be Preferred unless the sites of the workflow send each other messages: "
            f"{', '.join(ENCRYPTED)}, or any with secure aggregation",
        ),
        Rule(
            f"{_SENDS_METRICS} || !has(self.workflow.stopWhen)"
            f" && !{present('self', 'model.best')} && !(self.workflow.type in {list(SCORING)})",
            f"privacy.metrics: must be Send with workflow.stopWhen, model.best and the workflows {', '.join(SCORING)}, "
            "which need the metrics of the sites",
        ),
        *_PRIVACY,
        *_BOOSTED_TREES,
        *_REGRESSION,
        *_THRESHOLDS,
        _ALONE,
        *_EVALUATORS,
        *_ONLY_EVALUATION,
        _OPERATING_POINT,
    ),
    "spec.workflow.options": (
        *_REGRESSION_OPTIONS,
        Rule(
            "!has(self.features) || self.?thresholds.orValue('') != 'Pooled'"
            " || self.features.all(f, !has(f.maxDifference) && !has(f.maxRatio))",
            "thresholds: must be PerSite if a feature has maxDifference or maxRatio",
        ),
    ),
    "spec.workflow.options.features[]": (
        Rule("!has(self.categories) || !self.?median.orValue(false)", "median: must not be set with categories"),
        Rule(
            "!has(self.categories) || !has(self.maxDifference) && !has(self.maxRatio)",
            "categories: must not be set with maxDifference or maxRatio",
        ),
    ),
    "spec.privacy.differential": _DIFFERENTIAL,
    **_below("spec", _WORKFLOW),
    **_below("spec", _TRAINER),
    **_below("spec", _STUDY),
    **_below("spec.failurePolicy", _FAILURES),
    "spec.trainer": (
        Rule(
            "has(self.command) || (has(self.files) && 'train.py' in self.files)",
            "command: must be set if files does not contain train.py",
        ),
        Rule(
            "self.processesPerNode * self.nodes == 1 || !has(self.command) || self.command[0] in ['python', 'python3']",
            "command: must start with python or python3, because torchrun starts it",
        ),
    ),
    **dict.fromkeys(("spec.trainer.resources", "spec.sites[].resources", "spec.server.resources"), _RESOURCES),
    "spec.sites[]": (
        Rule("has(self.data) || !has(self.dataVersion)", "dataVersion: must not be set without data"),
        Rule("has(self.data) || !has(self.query)", "data: must name the site's database, as the site has a query"),
        Rule(
            "!self.?evaluateOnly.orValue(false) || !self.required && !has(self.examples)",
            "required, examples: must not be set with evaluateOnly, because the site takes part in no round",
        ),
    ),
    "spec.sites[].name": (
        Rule("self != 'server'", "must not be server, which is reserved for the job's server"),
    ),
    **_environment("spec.sites[].env[]"),
    "spec.model.base": (
        Rule("has(self.name) || has(self.path)", "must set name or path"),
        Rule("has(self.name) || !has(self.revision)", "revision: must not be set without name"),
    ),
    "spec.model.initial": (
        Rule(
            "[has(self.path), has(self.fromJob), has(self.object)].exists_one(given, given)",
            "must set exactly one of path, fromJob and object",
        ),
        Rule("!has(self.digest) || !has(self.object)", "digest: must not be set with object"),
    ),
    "spec.model.operatingPoint": (
        Rule(
            "[has(self.sensitivity), has(self.specificity), has(self.threshold), has(self.thresholds)].exists_one(given, given)",
            "must set exactly one of sensitivity, specificity, threshold and thresholds",
        ),
    ),
    "spec.server.scheduling.tolerations[]": _TOLERATION,
    "spec.tracking[]": (
        Rule("has(self.plugin) == (self.type == 'Plugin')", "plugin must be set for the type Plugin, and only for it"),
        Rule(
            "self.type == 'MLflow' || !has(self.project) || !self.project.startsWith('/')",
            "project: must not be a path unless type is MLflow",
        ),
    ),
    "spec.model.exchange": (
        Rule(
            "!has(self.filters) || size(self.filters) == 0 || self.params != 'Full'",
            "params: must be Diff or Int8Diff, because filters change the difference from the received model",
        ),
    ),
    "spec.model.exchange.maxBytes": (
        Rule("quantity(string(self)).compareTo(quantity('1')) >= 0", "must be at least 1 byte"),
    ),
}  # fmt: skip

SITE: Final[Mapping[str, tuple[Rule, ...]]] = {
    "": (
        Rule(
            "size(self.metadata.name) <= 63 && self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')",
            "metadata.name: must have at most 63 lower-case letters, digits and '-', starting and ending with a "
            "letter or digit",
        ),
        Rule(
            "self.metadata.name != 'server'",
            "metadata.name: must not be server, which is reserved for the server of each job",
        ),
        Rule(
            unchanged(FederatedSite, "local"),
            "spec.local: is immutable, because SiteJobs may exist there; recreate the site instead",
        ),
    ),
    "spec": (
        Rule(
            "self.type == oldSelf.type",
            "type: is immutable, because SiteJobs may exist there; recreate the site instead",
        ),
    ),
}

SITE_JOB: Final[Mapping[str, tuple[Rule, ...]]] = {
    "spec": (
        Rule(
            "self.trustDomain == oldSelf.trustDomain && self.site == oldSelf.site && self.job.uid == oldSelf.job.uid"
            " && self.job.name == oldSelf.job.name && self.job.__namespace__ == oldSelf.job.__namespace__",
            "trustDomain, site, job.name, job.namespace, job.uid: are immutable, because an assignment belongs to "
            "one job",
        ),
        Rule("self.job.attempt >= oldSelf.job.attempt", "job.attempt: must not decrease"),
        Rule("self.restarts.forgiven >= oldSelf.restarts.forgiven", "restarts.forgiven: must not decrease"),
        Rule(
            "self.site in self.sites || has(self.evaluators) && self.site in self.evaluators",
            "site: must be one of sites or evaluators",
        ),
    ),
    "spec.trainer": (
        Rule(
            "self.processesPerNode * self.nodes == 1 || self.command[0] in ['python', 'python3']",
            "command: must start with python or python3, because torchrun starts it",
        ),
    ),
    **_below("spec", _WORKFLOW),
    **_below("spec", _TRAINER),
    **_below("spec", _STUDY),
    **_below("spec.restarts", _FAILURES),
    "spec.privacy.differential": _DIFFERENTIAL,
}

POLICY: Final[Mapping[str, tuple[Rule, ...]]] = {
    "": (
        Rule("self.metadata.name == 'default'", "metadata.name: must be default, because a namespace has one policy"),
    ),
    "spec": (
        Rule(
            "!has(self.rules) || self.rules.all(rule, !has(rule.from) || !has(rule.from.issuers) || has(self.issuers)"
            " && rule.from.issuers.all(name, self.issuers.exists(issuer, issuer.name == name)))",
            "rules[].from.issuers: must name entries of issuers",
        ),
        Rule(
            "!has(self.audit) || !has(self.audit.claim) || !has(self.data)"
            " || self.data.all(entry, entry.?claim.orValue('') != self.audit.claim)",
            "audit.claim: must not be a claim in data, which scripts can mount",
        ),
        Rule(
            "!has(self.outputs) || !has(self.outputs.claim) || !has(self.data)"
            " || self.data.all(entry, entry.?claim.orValue('') != self.outputs.claim)",
            "outputs.claim: must not be a claim in data, which scripts can mount",
        ),
        Rule(
            "!has(self.bases) || !has(self.bases.claim) || !has(self.data)"
            " || self.data.all(entry, entry.?claim.orValue('') != self.bases.claim)",
            "bases.claim: must not be a claim in data, which scripts can mount",
        ),
        Rule(
            "has(self.storage) || self.?pods.?stateClaim.hasValue() || !('Required' in ["
            "self.?limits.?exchange.?secureAggregation.orValue(''), self.?floor.?exchange.?secureAggregation.orValue('')])",
            "pods.stateClaim: must be set with secureAggregation: Required, unless storage is; clients record there "
            "what they open",
        ),
        Rule(
            "!has(self.budgets) || size(self.budgets) == 0 || (self.?pods.?stateClaim.hasValue()"
            " ? !has(self.data) || self.data.all(entry, entry.?claim.orValue('') != self.pods.stateClaim) : has(self.storage))",
            "pods.stateClaim: must be set with budgets, to a claim that is not in data, unless storage is; clients "
            "count their rounds there",
        ),
        Rule(
            "!has(self.data) || self.data.all(entry, !has(entry.budget)"
            " || has(self.budgets) && self.budgets.exists(budget, budget.name == entry.budget))",
            "data[].budget: must name an entry of budgets",
        ),
        Rule(
            "!has(self.data) || !has(self.rules) || self.rules.all(rule, rule.approval == 'Manual'"
            " || rule.inlineCode == 'Deny' && rule.images.all(image, has(image.digests) && size(image.digests) > 0)"
            " || self.data.all(entry, !has(entry.budget) || has(rule.data) && !(entry.name in rule.data)))",
            "rules[].approval: must be Manual for a rule that allows data with a budget, unless it has digests for all "
            "images and inlineCode: Deny; a script can bypass the noise",
        ),
        Rule(
            "!has(self.data) || !self.data.exists(entry, has(entry.database)) || (self.?pods.?stateClaim.hasValue()"
            " ? self.data.all(entry, entry.?claim.orValue('') != self.pods.stateClaim) : has(self.storage))",
            "pods.stateClaim: must be set with a database, to a claim that is not in data, unless storage is; it holds "
            "the results of queries",
        ),
    ),
    "spec.data": (
        Rule(
            "self.all(entry, !has(entry.budget) || !has(entry.claim)"
            " || self.all(other, !has(other.claim) || other.claim != entry.claim || has(other.budget) && other.budget == entry.budget))",
            "budget: must be the same for all entries with the same claim",
        ),
    ),
    "spec.data[]": (
        Rule(
            "has(self.claim) != (has(self.database) && !self.database.url.startsWith('sqlite:'))",
            "claim: must be set for files and for SQLite, and must not be set for a database's server",
        ),
        Rule("!has(self.database) || self.readOnly", "readOnly: must be true for a database"),
    ),
    "spec.data[].database": (
        Rule(
            f"!self.url.matches('{PASSWORD_PARAMETER}')",
            "url: must not have a password; put that into the Secret of passwordSecret",
        ),
    ),
    "spec.data[].database.passwordSecret": (Rule(_NOT_OWN, _OTHERS),),
    "spec.rules": (Rule("self.all(rule, self.exists_one(other, other.name == rule.name))", "name: must be unique"),),
    "spec.pods.imageMirrors": (
        Rule("self.all(entry, self.exists_one(other, other.source == entry.source))", "source: must be unique"),
        Rule(
            "self.all(entry, self.exists_one(other, (entry.mirror + '/').startsWith(other.mirror + '/')))",
            "mirror: must be a path outside of the other mirrors, so that each image there has one source",
        ),
    ),
    "spec.rules[].secrets[]": (Rule(_NOT_OWN, _OTHERS),),
    "spec.rules[].configMaps[]": (Rule(_NOT_OWN, _OTHERS),),
    "spec.pods.tolerations[]": _TOLERATION,
    "spec.pods.gpuTolerations[]": _TOLERATION,
    "spec.limits.pod.tolerations[]": _TOLERATION,
    "spec.floor.pod.tolerations[]": _TOLERATION,
}
