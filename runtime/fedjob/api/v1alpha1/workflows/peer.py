"""Options of workflows whose models stay at the sites."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.disclosure import Disclosure
from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.workflow import Options, Workflow

MAX_PEERS = 100  # a site may ask each other one for its address and for a file, within `limits.TASKS_OF_A_SITE`


class PeerOptions(Options):
    """Options of every workflow whose models stay at the sites."""

    peers: Literal["Auto", "Direct", "Relay"] = Field(
        default="Auto",
        description="How tensors are sent between sites. Direct: never through the server. Relay: always through the "
        "server, encrypted end to end; no site listens. Auto: directly where sites reach each other.",
    )
    replicas: int = Field(
        default=2, ge=1, le=8, description="Number of sites that hold each model before the job relies on it."
    )
    publish: bool = Field(
        default=True,
        description="Whether the server gets the final model, and the model at a suspension. If not, scripts get the "
        "final model with the evaluation, and sites with outputs.claim keep it.",
    )

    @property
    def needs_evaluation(self) -> bool:
        """See `Options.needs_evaluation`."""
        return not self.publish

    def _broken_rules(self) -> Iterator[Broken]:
        if self.omits_needed_evaluation:
            yield Broken(("publish",), self.publish, "true unless evaluate is true; the final model would be lost")


class PeerWorkflow(Workflow):
    """A workflow whose sites send tensors to each other."""

    options: PeerOptions = Field(default_factory=PeerOptions, description="Options of the workflow.")

    def describe_disclosure(self) -> Disclosure:
        """See `Workflow.describe_disclosure`."""
        usual = super().describe_disclosure()
        return usual if self.options.publish else replace(usual, product="the job's report without the model")

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        if len(sites) > MAX_PEERS:
            yield Broken(("type",), self.type, f"a workflow for {len(sites)} sites; this one takes up to {MAX_PEERS}")
