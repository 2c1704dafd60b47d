"""What a job keeps from its server, and the keys by which a site knows the others."""

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part, Sha256, hide_default
from fedjob.api.v1alpha1.workflow import DEFAULT_ENCRYPTED_TYPE, Workflow, least_results
from fedjob.api.v1alpha1.workflow_lists import MASKED, NOISED

PeerEncryption = Literal["Preferred", "Required"]
Metrics = Literal["Send", "Withhold"]

FEWEST_MASKED, MOST_MASKED = 3, 32  # sites in a secure sum
DEFAULT_BATCH_SIZE = 64
MOST_EPSILON = 1000


class Calibration(Part):
    """The job for which the noise of a step is set."""

    epsilon: float = Field(ge=0.1, le=1000, description="ε that a site has spent after these rounds.")
    rounds: int = Field(ge=1, le=100_000, description="Number of rounds.")


class Differential(Part):
    """Differential privacy (DP): each site adds noise before anything leaves it."""

    unit: Literal["Record", "Site"] = Field(
        description="What the noise hides. Record: whether one record is in a site's data (DP-SGD); the script calls "
        "fedjob.private, and each site states its examples. Site: all of a site's data, with any script; it needs far "
        "more noise."
    )
    epsilon: float = Field(ge=0.1, le=MOST_EPSILON, description="Privacy loss ε of the whole job, at each site.")
    delta: float = Field(
        default=1e-5,
        ge=1e-12,
        le=0.1,
        json_schema_extra=hide_default,
        description="δ of the guarantee. With the unit Record, it must be below 1 / examples of every site. Default: "
        "1e-5 or, with that unit, 1 / (10 × examples of the largest site) if that is less.",
    )
    clip: float = Field(
        default=1.0,
        ge=0.0001,
        le=1_000_000_000,
        description="Largest L2 norm of one record's gradient (Record), or of one update (Site). The noise grows "
        "with it.",
    )
    batch_size: int | None = Field(
        default=None,
        ge=1,
        le=2**31 - 1,
        description=f"Expected number of records in a batch, for the unit Record. Default: {DEFAULT_BATCH_SIZE}.",
    )
    steps_per_round: int | None = Field(
        default=None,
        ge=1,
        le=1_000_000,
        description="Optimizer steps in each round, for the unit Record. Default: one epoch, examples / batchSize.",
    )
    calibration: Calibration | None = Field(
        default=None,
        description="The ε and rounds that set the noise. To add rounds to a job that has started, enter those that it "
        "began with, and raise epsilon to cover all rounds. Default: epsilon and workflow.rounds.",
    )

    def calibrated_for(self, rounds: int) -> tuple[float, int]:
        """Return the ε and the rounds that set the noise. rounds: of the job."""
        return (self.calibration.epsilon, self.calibration.rounds) if self.calibration else (self.epsilon, rounds)

    def _broken_rules(self) -> Iterator[Broken]:
        for name, value in (("batchSize", self.batch_size), ("stepsPerRound", self.steps_per_round)):
            if value is not None and self.unit == "Site":
                yield Broken((name,), value, "no value with the unit Site, which adds noise once a round")


class Privacy(Part):
    """What the job keeps from its server. A site's policy can demand more."""

    peer_encryption: PeerEncryption = Field(
        default="Preferred",
        description="Messages between sites are always end-to-end encrypted. Required also rejects a workflow "
        "whose server reads what each site sends.",
    )
    metrics: Metrics | None = Field(
        default=None,
        description="Whether sites send metrics, logged values, meta and the report of a clip, or keep them. Withhold "
        "excludes stopWhen, model.best, Statistics and cross-site evaluation. Sent metrics are outside ε. "
        "Default: Withhold with differential, else Send.",
    )
    secure_aggregation: Literal["None", "Masks"] = Field(
        default="None",
        description="Masks: sites mask their updates, so that the server learns only their weighted mean. For "
        f"{', '.join(MASKED)}, with {FEWEST_MASKED} to {MOST_MASKED} sites a round. Updates are differences.",
    )
    colluding_sites: int | None = Field(
        default=None,
        ge=0,
        le=MOST_MASKED - 2,
        description="Number of sites that may collude with the server without learning another site's update. The "
        "larger it is, the fewer sites may drop out. Default: 1, or 0 if workflow.quorum is too low for that.",
    )
    differential: Differential | None = Field(
        default=None, description="Differential privacy. Updates are differences. Default: none."
    )

    @property
    def masks(self) -> bool:
        """Whether the sites mask their updates."""
        return self.secure_aggregation == "Masks"

    @property
    def withholds_metrics(self) -> bool:
        """Whether the sites keep their metrics."""
        return self.metrics == "Withhold" or (self.metrics is None and self.differential is not None)


class Collusion(NamedTuple):
    """The bounds of a secure sum. threshold: sites that can open it. least_sites: whose updates it must have."""

    colluding_sites: int
    threshold: int
    least_sites: int


def collusion(privacy: Privacy, workflow: Workflow, sites: int) -> Collusion:
    """Return the bounds of a job's secure sums. sites: of the job.

    With c colluders among n sampled sites, 2t > n + c lets no server open two sums of one round, and a sum of c + 2
    updates has at least two that the colluders do not know.
    """
    sampled = workflow.clients_per_round or sites

    def against(colluding: int) -> Collusion:
        threshold = (sampled + colluding) // 2 + 1
        return Collusion(colluding, threshold, max(FEWEST_MASKED, colluding + 2, threshold))

    if privacy.colluding_sites is not None:
        return against(privacy.colluding_sites)
    return against(0 if (workflow.quorum or sampled) < against(1).least_sites else 1)


def least_updates(privacy: Privacy, workflow: Workflow, sites: int, required: int) -> int:
    """Return `least_results`, but by default no fewer than a secure sum needs."""
    least = least_results(workflow, sites, required)
    if privacy.masks and workflow.traits.masks_own_sums:
        return sites
    if privacy.masks and workflow.quorum is None:
        return max(least, collusion(privacy, workflow, sites).least_sites)
    return least


def has_keys(workflow: Workflow, privacy: Privacy) -> bool:
    """Return whether the sites of a job agree on keys with each other."""
    return workflow.traits.sites_exchange_messages or privacy.masks


def needs_metrics(workflow: Workflow) -> str:
    """Return why a workflow cannot run at a site that withholds its metrics, with the field; "" if it can."""
    if workflow.only_evaluates:
        return "spec.workflow.rounds is 0, so the job's result is what the sites measure"
    if workflow.traits.needs_metrics:
        return f"spec.workflow.type is {workflow.type}, whose result is what the sites measure"
    return "spec.workflow.stopWhen reads a metric of the sites" if workflow.stop_when else ""


def broken_privacy_rules(privacy: Privacy, workflow: Workflow, *, keeps_best: bool) -> Iterator[Broken]:
    """Yield the broken rules between a job's privacy and its workflow; paths start at the job's spec."""
    best = "spec.model.best reads a metric of the sites" if keeps_best else ""
    if privacy.withholds_metrics and (why := needs_metrics(workflow) or best):
        outside = ", which is outside epsilon" if privacy.differential else ""
        yield Broken(("privacy", "metrics"), privacy.metrics, f"Send{outside}; {why}")
    if privacy.peer_encryption == "Required" and not has_keys(workflow, privacy):
        instead = workflow.traits.encrypted_variant or DEFAULT_ENCRYPTED_TYPE
        why = f"the server of {workflow.type} reads what each site sends; use {instead}"
        yield Broken(("privacy", "peerEncryption"), "Required", f"Preferred; {why}")


def broken_mask_rules(privacy: Privacy, workflow: Workflow, sites: int, params: str) -> Iterator[Broken]:
    """Yield the broken rules of secure aggregation; paths start at the job's spec. params: of the job's exchange."""
    field = ("privacy", "secureAggregation")
    if not privacy.masks:
        if privacy.colluding_sites is not None:
            yield Broken(("privacy", "colludingSites"), privacy.colluding_sites, "a value only with secureAggregation")
        return
    sampled, needs = workflow.clients_per_round or sites, collusion(privacy, workflow, sites)
    where = ("workflow", "clientsPerRound") if workflow.clients_per_round else ("sites",)
    needs_all = sampled == needs.least_sites or workflow.traits.masks_own_sums
    if not workflow.traits.allows_masks:
        why = f"it reads single updates; a sum alone suffices for {', '.join(MASKED)}"
        yield Broken(field, "Masks", f"None for the workflow {workflow.type}: {why}")
    elif workflow.model_dump()["options"].get("drift"):
        yield Broken(field, "Masks", "None with workflow.options.drift, which reads single updates")
    elif sampled < FEWEST_MASKED:
        why = "from the mean of two, each site can compute the other's update; add a site, or remove the masks"
        yield Broken(where, sampled, f"at least {FEWEST_MASKED} sites a round with secure aggregation: {why}")
    elif sampled > MOST_MASKED:
        why = "each site makes a mask for every other"
        why += "; sample with workflow.clientsPerRound" if workflow.traits.needs_only_sum else ""
        yield Broken(where, sampled, f"at most {MOST_MASKED} sites a round with secure aggregation: {why}")
    elif sampled < needs.least_sites:
        allowed = f"at most {sampled - 2}: two of the {sampled} sites of a round must be honest"
        yield Broken(("privacy", "colludingSites"), needs.colluding_sites, allowed)
    elif workflow.traits.masks_own_sums and workflow.quorum not in (None, sites):
        why = f"a sum without one site would reveal its {workflow.traits.sites_send.value} by subtraction"
        yield Broken(("workflow", "quorum"), workflow.quorum, f"{sites}, all sites, with secure aggregation: {why}")
    elif workflow.quorum is not None and workflow.quorum < needs.least_sites:
        why = f"the fewest of {sampled} sites whose secure sum withstands {needs.colluding_sites} colluding sites"
        yield Broken(("workflow", "quorum"), workflow.quorum, f"at least {needs.least_sites}, {why}")
    elif workflow.close == "Quorum" and workflow.quorum is None and needs_all:
        yield Broken(("workflow", "close"), "Quorum", f"Deadline: a secure sum needs all {sampled} sites")
    if params == "Int8Diff":
        why = "masked numbers have 32 bits"
        yield Broken(("model", "exchange", "params"), params, f"Diff with secure aggregation: {why}")


def broken_threshold_rules(privacy: Privacy, workflow: Workflow) -> Iterator[Broken]:
    """Yield the broken rules between masks and the rows that a threshold applies to; paths start at the job's spec."""
    threshold = workflow.find_threshold()
    if threshold is None:
        return
    if threshold.is_pooled and not privacy.masks:
        why = "the server would otherwise read each site's small cells"
        allowed = f"Masks with workflow.options.thresholds: Pooled; {why}"
        yield Broken(("privacy", "secureAggregation"), privacy.secure_aggregation, allowed)
    if privacy.masks and not threshold.is_pooled and (why := workflow.why_masks_need_pooling()):
        allowed = f"Pooled for {workflow.type} with secure aggregation: {why}"
        yield Broken(("workflow", "options", "thresholds"), "PerSite", allowed)


def broken_noise_rules(
    privacy: Privacy, workflow: Workflow, examples: Mapping[int, int | None], *, has_initial: bool
) -> Iterator[Broken]:
    """Yield the broken rules of differential privacy; paths start at the job's spec.

    examples: of each site that trains, by its position in the job.
    """
    asked, stated = privacy.differential, [at for at, count in examples.items() if count is not None]
    if asked is None:
        for at in stated[:1]:
            yield Broken(("sites", at, "examples"), examples[at], "a value only with privacy.differential")
        return
    if workflow.only_evaluates:
        why = "noise covers only updates, and the sites send none"
        yield Broken(("privacy", "differential"), asked.unit, f"no value with workflow.rounds: 0: {why}")
        return
    if not workflow.traits.allows_noise:
        sent = workflow.traits.sites_send.value
        why = f"its sites send {sent}, which no noise covers; use one of {', '.join(NOISED)}"
        yield Broken(("privacy", "differential"), asked.unit, f"no value for the workflow {workflow.type}: {why}")
    elif not has_initial:
        why = "a model that a site offers could depend on its data"
        yield Broken(("model", "initial"), None, f"a path, fromJob or an object with privacy.differential: {why}")
    if asked.unit == "Record" or stated:
        for at in [at for at, count in examples.items() if count is None][:1]:
            why = "a counted number would not be private" if asked.unit == "Record" else "another site has one"
            yield Broken(("sites", at, "examples"), None, f"the site's approximate number of records: {why}")


class PeerKey(Part):
    """The site key of another site."""

    site: DnsLabel = Field(description="Name of the site.")
    fingerprint: Sha256 = Field(
        description="Fingerprint of its key, from status.siteKey of its SitePolicy. Get it from that site's "
        "administrator, not through the hub."
    )
