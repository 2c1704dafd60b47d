"""The final model for sites: what they are offered, and how long the server waits for them."""

from __future__ import annotations

import logging
from dataclasses import replace

from ..api import Split
from ..api.config import ServerConfig
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from ..errors import CodecError, FedJobError, StateError
from ..model.held import MODEL, Held
from ..telemetry.site_record import REASONS
from ..tensors import precision
from ..tensors.tree import Tree, with_layout
from ..transport.objects.tensor_file import TensorFile, open_tensor_file, write
from ..workflows.algorithm import State
from ..workflows.decentralized import holding
from ..workflows.decentralized.split import TOP
from ..workflows.peers import Message
from .final_model import MODEL_FILE
from .rounds.coordinator import Coordinator
from .rounds.deliveries import ABSENT, Offer

log = logging.getLogger("fedjob.server")
_EXCHANGED_FILE = "delivered.safetensors"
_WHY = {**REASONS, ABSENT: "the site was not connected (spec.failurePolicy.siteLostSeconds)"}


def spread(config: ServerConfig, job: Coordinator, state: State) -> None:
    """Let sites copy a final model that they get from each other. Call it after the last round; it fails no job."""
    workflow = config.job.spec.workflow
    if config.job.spec.model.deliver is False or not _stays_at_sites(config) or not isinstance(state, holding.State):
        return
    held = dict(state.held)
    if isinstance(workflow, Split):  # the top half goes to the site that has trained it
        held = {(workflow.options.top if name == TOP else name): file for name, file in held.items()}
    job.deliveries.hold(held if MODEL in held else {})
    wanting = job.deliveries.waiting_sites() if MODEL in held else []
    files: dict[str, Held] = {site: held.get(site) or held[MODEL] for site in wanting}
    number = workflow.rounds + 2  # beyond every checkpoint, so that no restart replays it: other sites may ask then
    try:
        holding.ask_each(job, {site: Message(holding.HOLD.name, number, held={MODEL: files[site]}) for site in files})
    except FedJobError as e:
        log.warning("sites cannot copy the final model: %s", e)


def prepare(config: ServerConfig, job: Coordinator, master: Tree | None) -> None:
    """Decide what sites are offered, once the final model is published. master: the global model, if here."""
    if config.job.spec.model.deliver is False:
        offer = Offer(reason="Forbidden")
    elif _stays_at_sites(config):
        held = job.deliveries.held
        offer = Offer(held=held, description=job.described.packed, reason="" if held else "Unavailable")
    elif not (config.run / MODEL_FILE).exists():
        offer = Offer(reason="NoModel")
    elif not job.deliveries.waiting_sites():
        return
    else:
        try:
            offer = Offer(_exchanged(config, job, master))
        except (OSError, StateError, CodecError) as e:
            log.error("cannot provide the final model for sites: %s", e)
            offer = Offer(reason="Unavailable")
    job.deliveries.offer = offer


def _stays_at_sites(config: ServerConfig) -> bool:
    """Return whether sites hold what they get. Of a cut network that is their half: the top could invert activations."""
    workflow = config.job.spec.workflow
    if not isinstance(workflow, PeerWorkflow):
        return False
    if workflow.traits.exchanges_activations:
        return True
    return not (workflow.options.publish and (config.run / MODEL_FILE).exists())


def _exchanged(config: ServerConfig, job: Coordinator, master: Tree | None) -> TensorFile:
    """Return the published model without the tensors that never travel."""
    published, include = open_tensor_file(config.run / MODEL_FILE), config.job.spec.model.exchange.include
    names = list(master.layout.by_name) if master else precision.included(published.layout.by_name, include)
    if not (staying := published.layout.by_name.keys() - names):
        return published
    model = precision.without(published, staying)
    description = job.described.description.of_file(names, names)
    layout = replace(model.layout, description=description.to_json() if description else "")
    return write(config.state / _EXCHANGED_FILE, with_layout(model, layout))


def await_sites(config: ServerConfig, job: Coordinator) -> None:
    """Wait until each site has the model, or is given up; warn of those. Call it after the sites are told of the end."""
    deadline = job.now() + config.job.spec.delivery_seconds * job.limits.slowdown
    waiting = job.deliveries.waiting_sites()
    if waiting and not job.deliveries.offer.reason:
        log.info("delivering the final model to %d sites", len(waiting))
    failed = job.deliveries.await_sites(deadline, job.limits.site_lost_seconds)
    for name, reason in sorted(failed.items()):
        why = _WHY.get(reason, _WHY["Unavailable"])
        job.warnings.set("ModelNotDelivered", f"the site did not get the final model: {why}", name)
    (config.state / _EXCHANGED_FILE).unlink(missing_ok=True)
