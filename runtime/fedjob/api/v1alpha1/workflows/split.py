"""Options and traits of Split."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import MAX_ROUND_SECONDS, Broken, DnsLabel, TensorPattern
from fedjob.api.v1alpha1.traits import HANDS_ON_RESULTS, Aggregation, Correction, Model, Schedule, Sends, Step, Traits

from .fedavg import MeanOptions
from .peer import PeerOptions, PeerWorkflow


class SplitOptions(PeerOptions, MeanOptions):
    """Options of split learning."""

    top: DnsLabel = Field(default="top", description="Site that trains the top of the network. The others are bottoms.")
    top_tensors: tuple[TensorPattern, ...] = Field(
        default=("top.*",),
        strict=False,
        min_length=1,
        max_length=64,
        description="Glob patterns for the names of the top's tensors, as in model.exchange.include.",
    )
    bottoms: Literal["Sequential", "Parallel"] = Field(
        default="Sequential",
        description="How the bottoms train. Sequential: by name, each with the weights of the one before. Parallel "
        "(SplitFed): all at once; their weights are averaged after each round.",
    )
    batch_timeout_seconds: int = Field(
        default=600,
        ge=1,
        le=MAX_ROUND_SECONDS,
        description="With a quorum, how long the top waits for a batch, in seconds. The round then starts again without "
        "that bottom.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from super()._broken_rules()
        if self.bottoms == "Sequential" and self.weighting != "Examples":
            yield Broken(("weighting",), self.weighting, "Examples unless bottoms is Parallel; nothing is averaged")


class Split(PeerWorkflow):
    """Split learning: Gupta and Raskar, 2018. SplitFed: Thapa et al., 2022."""

    traits = Traits(
        model=Model.AT_SITES,
        schedule=Schedule.LOCKSTEP,
        sites_send=Sends.ACTIVATIONS,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant=None,
    )

    type: Literal["Split"] = Field(
        default="Split", description="Algorithm of the workflow. Split: one site trains the top of the network."
    )
    options: SplitOptions = Field(default_factory=SplitOptions, description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.close != "Deadline":
            yield Broken(("close",), self.close, "Deadline; in Split, the sites of a round finish together")
        if self.clients_per_round:
            yield Broken(("clientsPerRound",), self.clients_per_round, "0; Split samples no sites")

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        yield from super().broken_site_rules(sites)
        if self.options.top not in sites or len(sites) < 2:
            yield Broken(("options", "top"), self.options.top, "the name of one of at least two sites")
