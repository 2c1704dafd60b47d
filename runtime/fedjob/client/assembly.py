"""Chooses the layers and the observers of a job's client, and their order.

A feature is imported only by the jobs that use it, as imports take most of a site's time to its first round.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..api.config import SiteConfig, site_outputs, turns_folder
from .layer import Layer
from .link.uplink import Uplink
from .observer import Observer, ReportDefect, Warn
from .observers.batch_statistics import BatchStatisticsCheck
from .observers.evaluation_order import EvaluationOrder
from .observers.local_model import LocalModelNote
from .observers.loop import LoopCheck
from .observers.lost_state import LostStateCheck
from .observers.master_weights import MasterWeightCheck
from .observers.metrics import Metrics
from .observers.overwritten_model import OverwriteCheck
from .observers.repeated_update import RepeatedUpdateCheck
from .observers.residuals import ResidualCleanup
from .observers.restart import RestartCheck
from .observers.tensors import BufferCheck, IntegerCheck
from .observers.training import TrainingCheck
from .outbound.gate import Gate
from .outbound.private_training import PrivateTraining
from .warnings import SiteWarnings
from .weights.module_watch import ModuleWatch

if TYPE_CHECKING:
    from .peers.keyring import Keyring


@dataclass(frozen=True)
class Stack:
    """The layers of a site, from the server up to the script.

    gate: one of them; code that runs beside the script sends through it. None in a script that is started for
    one task, whose resident client has the gate. keyring: None if the job has no keys.
    """

    layers: tuple[Layer, ...]
    gate: Gate | None
    keyring: Keyring | None


def assemble_layers(
    config: SiteConfig,
    uplink: Uplink,
    warn: Warn,
    report: ReportDefect,
    find_training: Callable[[], PrivateTraining | None],
) -> Stack:
    """Return the layers that the site's own configuration asks for. No task of the server can change them.

    The order is a security property, which is why layers cannot be plugged in from outside. From the server up:

    1. Encryption for other sites. It is below the gate, which could not check ciphertext.
    2. The gate, which therefore checks and records exactly what leaves.
    3. The holder of models, or the masks. Both keep an update at the site and send something in its place.
    4. Noise. It is on top, so that no other layer stores or sends an update without it. Overlap stores
       updates, so it is on top only in a job without noise.

    find_training: returns the script's private training, once it has called `fedjob.private`.
    """
    traits = config.traits
    keyring = _create_keyring(config, uplink, warn)
    layers: list[Layer] = []
    if uplink.deltas is not None:
        uplink.deltas.warn = warn

    if keyring is not None and traits.runs_user_code:
        from .peers.sealed_connection import SealedConnection

        encryption = SealedConnection(uplink.connection, config, keyring)
        gate = Gate(encryption, config)
        encryption.gate = gate  # for the messages that it originates itself
        layers.append(encryption)
    else:
        gate = Gate(uplink.connection, config)
    layers.append(gate)

    only_scores = config.evaluate_only or config.job_only_evaluates
    if traits.models_stay_at_sites:
        from .peers.holder import Holder
        from .peers.split_holder import SplitHolder

        assert keyring is not None
        holder = SplitHolder if traits.exchanges_activations else Holder
        layers.append(holder(layers[-1], gate, config, uplink.open_peer_link, keyring))
    elif config.masking is not None and (only_scores or not traits.masks_own_sums):
        from ..privacy.secure_aggregation.site.masking import Masker

        assert keyring is not None
        assert uplink.key is not None
        layers.append(Masker(layers[-1], gate, config, keyring, uplink.key))

    if config.noise is not None:
        from ..privacy.differential_privacy.site.layer import Noiser

        layers.append(Noiser(layers[-1], gate, config, warn, find_training))
    elif config.overlaps:
        from .overlap.layer import Overlap

        layers.append(Overlap(layers[-1], config, report, runs_ahead=uplink.works_beside_script))

    return Stack(tuple(layers), gate, keyring)


def _create_keyring(config: SiteConfig, uplink: Uplink, warn: Warn) -> Keyring | None:
    if uplink.key is None:
        return None
    from .peers.keyring import Keyring

    return Keyring(uplink.connection, config, uplink.key, uplink.credentials, warn)


def assemble_observers(
    config: SiteConfig, stack: Stack, warn: Warn, warnings: SiteWarnings, module_watch: ModuleWatch
) -> list[Observer]:
    """Return the observers of rank 0, in the order in which they get each event."""
    checks = assemble_script_checks(config, warn, warnings, module_watch)
    exchange = assemble_exchange_observers(config, stack, module_watch, warnings.report_defect)
    return [*checks, *exchange]  # the time of the checks is no part of the upload


def assemble_script_checks(
    config: SiteConfig, warn: Warn, warnings: SiteWarnings, module_watch: ModuleWatch
) -> list[Observer]:
    """Return the observers that look at the script's models."""
    checks = [
        LoopCheck(config, warn, warnings.report_defect),
        LocalModelNote(),
        BufferCheck(config, warnings.report_defect),
        IntegerCheck(config, module_watch),
        TrainingCheck(config, module_watch),
        RestartCheck(config, module_watch, warn),
    ]
    if config.traits.has_global_model and not config.traits.trains_freely:
        checks.append(OverwriteCheck(config, warnings.report_defect))
        checks.append(RepeatedUpdateCheck(config, warnings.report_defect))
        # With a single site or a single round, an optimizer's copy of the weights undoes no other training.
        if len(config.sites) > 1 and config.workflow["rounds"] > 1:
            checks.append(MasterWeightCheck(module_watch, warnings.report_defect))
        # The probes of DP-SGD run further passes, and Ditto scores a personal model that it has just trained.
        if not config.noise:
            checks.append(BatchStatisticsCheck(module_watch, warnings.report_defect))
        if not config.noise and config.workflow["type"] != "Ditto":
            checks.append(EvaluationOrder(config, module_watch))
    return checks


def assemble_exchange_observers(
    config: SiteConfig, stack: Stack, module_watch: ModuleWatch, report: ReportDefect
) -> list[Observer]:
    """Return the observers of what the site exchanges with its server."""
    observers: list[Observer] = [
        LostStateCheck(config, module_watch, report, has_residuals=config.int8_diff),
        Metrics(config, stack.layers[0].counters),
    ]
    if config.int8_diff:
        observers.append(ResidualCleanup(config))
    return observers


def assemble_host_observers(
    config: SiteConfig, stack: Stack, uplink: Uplink, offered: Any, module_watch: ModuleWatch
) -> list[Observer]:
    """Return the observers that the pod or the local runner asks for. A simulated site has none."""
    observers: list[Observer] = []
    if outputs := site_outputs():
        from .observers.outputs import Outputs

        assert stack.gate is not None
        observers.append(Outputs(config, outputs, stack.gate, uplink.end, module_watch))
    if folder := turns_folder():
        from .process.turn import Turn

        observers.append(Turn(folder, config.site, offered))
    return observers
