"""The final model for sites: what they are offered, and how long the server waits for them."""

from __future__ import annotations

import json
import logging
from dataclasses import replace

from ..api import Split
from ..api.config import ServerConfig
from ..api.limits import SITE_TABLES
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from ..base.files import exists
from ..errors import CodecError, FedJobError, StateError
from ..model.held import MODEL, Held
from ..telemetry.missing_sites import find_in_rounds
from ..telemetry.records import HISTORY_FILE, SITE_MODELS_FOLDER, read_history, to_json
from ..telemetry.site_record import REASONS
from ..tensors import precision
from ..tensors.tree import Tree, with_layout
from ..transport.objects.tensor_file import TensorFile, open_tensor_file, write
from ..workflows.algorithm import State, StatePerSite
from ..workflows.decentralized import holding
from ..workflows.decentralized.split import TOP
from ..workflows.peers import Message
from .final_model import MODEL_FILE
from .job_run import algorithm_of
from .rounds.coordinator import Coordinator
from .rounds.deliveries import ABSENT, Offer

log = logging.getLogger("fedjob.server")
_EXCHANGED_FILE = "delivered{}.safetensors"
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


def prepare(config: ServerConfig, job: Coordinator, state: State) -> None:
    """Decide what sites are offered, once the job's results are published. state: its last one."""
    if job.deliveries.waiting_sites():
        job.deliveries.missing_sites = len(find_in_rounds(job.clients, read_history(config.run / HISTORY_FILE)))
    if config.job.spec.model.deliver is False:
        offer = Offer(reason="Forbidden")
    elif _stays_at_sites(config):
        held = job.deliveries.held
        offer = Offer(held=held, description=job.described.packed, reason="" if held else "Unavailable")
    elif not (exists(config.run / MODEL_FILE) or isinstance(state, StatePerSite)):
        offer = Offer(reason="NoModel", tables=_pack_tables(config, job))
    elif not job.deliveries.waiting_sites():
        return
    else:
        try:
            offer = _offer_files(config, job, state)
        except (OSError, StateError, CodecError) as e:
            log.error("cannot provide the final model for sites: %s", e)
            offer = Offer(reason="Unavailable")
    job.deliveries.offer = offer


def _pack_tables(config: ServerConfig, job: Coordinator) -> dict[str, str]:
    """Return the tables that the workflow shares with each site that keeps results, as JSON."""
    select = algorithm_of(config).site_tables
    sites = job.deliveries.waiting_sites()
    if select is None or not sites:
        return {}
    history = read_history(config.run / HISTORY_FILE)
    packed = {}
    for site in sites:
        text = json.dumps([to_json(table) for table in select(history, site, job.clients)])
        if len(text) <= SITE_TABLES.value:
            packed[site] = text
        else:
            job.warnings.set("ModelNotDelivered", "the site did not get the job's tables: they are too large", site)
    return packed


def _offer_files(config: ServerConfig, job: Coordinator, state: State) -> Offer:
    if not isinstance(state, StatePerSite):
        return Offer(_exchanged(config, job, state.model))
    sites = state.site_models.keys() & job.deliveries.waiting_sites()
    files = {site: _exchanged(config, job, state.site_models[site], site) for site in sites}
    return Offer(own_files=files, reason="" if files else "Unavailable")


def _stays_at_sites(config: ServerConfig) -> bool:
    """Return whether sites hold what they get. Of a cut network that is their half: the top could invert activations."""
    workflow = config.job.spec.workflow
    if not isinstance(workflow, PeerWorkflow):
        return False
    if workflow.traits.exchanges_activations:
        return True
    return not (workflow.options.publish and exists(config.run / MODEL_FILE))


def _exchanged(config: ServerConfig, job: Coordinator, master: Tree | None, site: str = "") -> TensorFile:
    """Return the published model, or a site's own, without the tensors that never travel."""
    folder = config.run / SITE_MODELS_FOLDER / site if site else config.run
    published, include = open_tensor_file(folder / MODEL_FILE), config.job.spec.model.exchange.include
    names = list(master.layout.by_name) if master else precision.included(published.layout.by_name, include)
    if not (staying := published.layout.by_name.keys() - names):
        return published
    model = precision.without(published, staying)
    description = job.described.description.of_file(names, names)
    layout = replace(model.layout, description=description.to_json() if description else "")
    return write(config.state / _EXCHANGED_FILE.format(site), with_layout(model, layout))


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
    for file in config.state.glob(_EXCHANGED_FILE.format("*")):
        file.unlink(missing_ok=True)
