"""The kinds of defects that fail a job, and `spec.accept`, with which its author declares one as intended.  PURE

A defect is proof that a result would be wrong or that a protection is off. Anything less is a warning at most.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final, Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part, TensorPattern
from fedjob.api.v1alpha1.workflows.tabular import ColumnName


@dataclass(frozen=True)
class DefectKind:
    """What a reason means and how to correct it, each in a sentence that needs no further details.

    subject: the field of an `Acceptance`, besides the site, that can narrow it.
    weakens_protection: whether a job may accept it only at sites whose policy allows that.
    """

    meaning: str
    remedy: str
    subject: Literal["column", "tensor"] | None = None
    weakens_protection: bool = False


SITE_STATE_LOST: Final = "SiteStateLost"
_REPEAT_EARLIER: Final = "and repeat any earlier job or step that has read the wrong data"

KINDS: Final[Mapping[str, DefectKind]] = {
    # Training
    "ModelNotLoaded": DefectKind(
        "A script trains or scores other weights than the global model.",
        "Call fedjob.receive(into=model) for every task, and let no checkpoint, callback or optimizer replace it.",
    ),
    "ModelUnchanged": DefectKind(
        "No update of any site has changed the model.",
        "Send the model that the script trains, check its optimizer and learning rate, and start a new job.",
    ),
    SITE_STATE_LOST: DefectKind(
        "A site has lost state that it kept between rounds, such as an optimizer's, or has only an older copy.",
        "Restore the site's state directory, on a cluster from a copy of its state volume, and resume the job.",
    ),
    # Weights and metrics
    "ExamplesNotStated": DefectKind(
        "A mean weights some sites by their examples or steps, and others by a fallback.",
        'Send meta={"num_examples": …} from every site, or set spec.workflow.options.weighting to Uniform.',
    ),
    "MetricNotReported": DefectKind(
        "No site reports the metric that spec.workflow.stopWhen or spec.model.best names.",
        "Correct the name, or report the metric from a site whose policy lets metrics leave.",
    ),
    "TrainingRowsScored": DefectKind(
        "A site validates a model on rows that trained it, which makes the scores too good.",
        "Validate at other sites, or name the site's new rows with another data or dataVersion.",
    ),
    # Model exchange
    "TensorsNotExchanged": DefectKind(
        "Training changes tensors that are not part of the global model.",
        "Add them to the initial model and send them, as floating-point tensors; if they are personal or frozen, "
        "exclude them with a ! pattern in spec.model.exchange.include.",
        subject="tensor",
    ),
    "InputsDiffer": DefectKind(
        "The sites give the same weights different table columns, token IDs or label IDs.",
        "Select the same columns by name at every site, fix the categories of one-hot columns in a schema, and use the "
        "same tokenizer and id2label.",
    ),
    "NegativeVariance": DefectKind(
        "A variance of the global model is negative, so the model cannot predict.",
        "List running statistics in spec.model.exchange.buffers and check the initial model; with noise, replace "
        "BatchNorm by GroupNorm.",
        subject="tensor",
    ),
    "UnknownBuffers": DefectKind(
        "The server's step or a clip distorts a buffer, such as a running mean, that the job takes for a weight.",
        "List such tensors in spec.model.exchange.buffers of a new job.",
        subject="tensor",
    ),
    "BuffersClipped": DefectKind(
        "A clip keeps buffers, such as BatchNorm's statistics, from following the data.",
        "Set or raise bufferClip in spec.model.exchange.filters.",
    ),
    # Statistics, regression and trees
    "BinsDoNotFit": DefectKind(
        "The bins of boosted trees were chosen without a site's rows, and cannot tell its values apart.",
        "Resume the job with every site present from the start, so that the bins are found again.",
        subject="column",
    ),
    "SplitChanged": DefectKind(
        "A site validates boosted trees on rows from which some of them were grown.",
        "Seed the script's split. Resume the job if that restores the first split; otherwise start a new one.",
    ),
    "SitesDiffer": DefectKind(
        "A site's units, codes or markers for missing values distort the result, or sites have the same rows.",
        f"Check that site's file, units, codes and missing-value markers, {_REPEAT_EARLIER}.",
        subject="column",
    ),
    "RepeatedRows": DefectKind(
        "A site's table has the same patients several times, so they count as different people.",
        f"Give the script one row for each patient, without a join to visits or the like, {_REPEAT_EARLIER}.",
    ),
    "MissingByOutcome": DefectKind(
        "A column has values only for one outcome, so a regression omits the patients with the other.",
        "Give patients without an event the outcome or count 0, and a follow-up time that ends at their last contact. Omit a "
        f"predictor that only one outcome has, {_REPEAT_EARLIER}.",
        subject="column",
    ),
    # Privacy
    "CoarseUpdates": DefectKind(
        "The server could recover the 16-bit updates of single sites from their secure sum.",
        "Upgrade fedjob in the training image, or set spec.workflow.options.weighting to Uniform.",
        weakens_protection=True,
    ),
    "ParticipantsChanged": DefectKind(
        "Secure sums have different sites, so their difference can reveal one site's update.",
        "Let the sites of the first round train in every round, or start a new job with spec.privacy.differential.",
        weakens_protection=True,
    ),
    "WeightingChanged": DefectKind(
        "Secure sums weight the same sites differently, so their difference can reveal one site's update.",
        "Send the same num_examples in every round, or start a new job with spec.workflow.options.weighting: Uniform.",
        weakens_protection=True,
    ),
    "ProbesSkipped": DefectKind(
        "The gradients of the records could not be checked for independence, so ε is unverified.",
        "Run on Linux, and move processes, connections and waits for other threads out of the batch loop.",
        weakens_protection=True,
    ),
    "NotPrivate": DefectKind(
        "The script calls fedjob.private, but the job adds no noise.",
        "Set spec.privacy.differential in a new job, or train with a plain DataLoader.",
        weakens_protection=True,
    ),
    "DeltaTooLarge": DefectKind(
        "δ is at least 1 / the number of records at a site, so the guarantee permits disclosing a whole record.",
        "In a new job, state each site's examples and remove spec.privacy.differential.delta, or lower it.",
        weakens_protection=True,
    ),
    "PrivacyChanged": DefectKind(
        "The job has resumed with a weaker protection than its earlier rounds had.",
        "Restore the setting in spec.privacy, or start a new job.",
        weakens_protection=True,
    ),
}

if TYPE_CHECKING:
    DefectReason = str
    ProtectionReason = str
else:
    DefectReason = Literal[tuple(KINDS)]
    ProtectionReason = Literal[tuple(reason for reason, kind in KINDS.items() if kind.weakens_protection)]


class Acceptance(Part):
    """A defect that is intended, and therefore does not fail the job."""

    reason: DefectReason = Field(description="Reason of the defect, as the job's failure names it.")
    site: DnsLabel | None = Field(default=None, description="Site at which it is intended. Default: every site.")
    column: ColumnName | None = Field(
        default=None, description="Column for which it is intended. Default: every column."
    )
    tensor: TensorPattern | None = Field(
        default=None, description="Glob pattern for the tensors for which it is intended. Default: every tensor."
    )

    @property
    def kind(self) -> DefectKind:
        """The kind of the accepted defect."""
        return KINDS[self.reason]

    def applies_at(self, site: str) -> bool:
        """Return whether this acceptance concerns a site. "" stands for the job as a whole."""
        return self.site in (None, site)

    def describe_effect(self) -> str:
        """Return a sentence on what this permits. It does not imply that the defect has occurred."""
        meaning = self.kind.meaning
        return f"The job continues even if {meaning[0].lower()}{meaning[1:]}"

    def __str__(self) -> str:
        """Return the reason with its scope, such as "SitesDiffer (site c, column creatinine)"."""
        scope = self.model_dump(exclude={"reason"}, exclude_none=True)
        limits = ", ".join(f"{field} {value}" for field, value in scope.items())
        return f"{self.reason} ({limits})" if limits else self.reason

    def _broken_rules(self) -> Iterator[Broken]:
        for field, value in (("column", self.column), ("tensor", self.tensor)):
            if value is not None and field != self.kind.subject:
                yield Broken((field,), value, f"no value, because {self.reason} does not concern a {field}")


Acceptances = Annotated[
    tuple[Acceptance, ...] | None, Field(strict=False, max_length=64, exclude_if=lambda value: value is None)
]
"""Unset instead of empty, so that jobs without it keep their digests and still run at sites of fedjob 0.5."""
