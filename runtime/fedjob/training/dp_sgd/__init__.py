"""`fedjob.private`: training with differential privacy for each record (DP-SGD).

Abadi et al.: Deep Learning with Differential Privacy, 2016. Opacus computes and clips the gradient of each record.
The batches, the noise, the divisor and the number of steps are fedjob's, because the job's ε is computed from them.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from importlib import import_module
from typing import Any

from torch.utils.data import DataLoader, Subset

from ... import client as api
from ...api.config import Noise
from ...api.defects import Defect
from ...api.v1alpha1.privacy import DEFAULT_BATCH_SIZE
from ...errors import ConfigError
from . import arguments, repeats

log = logging.getLogger("fedjob")
_PLAIN = "the script calls fedjob.private, but the job has no spec.privacy.differential, so it would add no noise"
_LARGE_DELTA = "delta is {:g}, which allows publishing a record, because the dataset has more than the declared {:,}"
_SPLIT = (
    "the dataset is a Subset; epsilon holds if its split depends on each record alone, as with a hash of the record's "
    "ID, but not after random_split with a seed. fedjob cannot check this"
)
_NO_OPACUS = (
    "fedjob.private needs the package {}; install fedjob[privacy], or add opacus to the requirements of the job's image"
)


def private(
    model: Any,
    optimizer: Any,
    dataset: Any,
    loss_reduction: str,
    batch_size: int | None,
    micro_batches: int,
    options: Mapping[str, Any],
) -> tuple[Any, Any, Any]:
    """See `fedjob.private`."""
    arguments.check(model, optimizer, dataset, loss_reduction, batch_size, micro_batches, options)
    client = api.joined()
    if (noise := client.config.noise) is None or noise.unit != "Record":
        trains = client.config.workflow["rounds"] > 0 and not client.config.evaluate_only
        if noise is None and trains:
            client.report_defect(Defect("NotPrivate", _PLAIN))
        size = -(-(batch_size or DEFAULT_BATCH_SIZE) // micro_batches)
        return model, optimizer, DataLoader(dataset, size, shuffle=True, **options)
    arguments.check_job(noise, client.ranks.world_size, batch_size)
    _import_opacus()
    from .loader import PrivateLoader
    from .optimizer import PrivateOptimizer
    from .probes import Prober
    from .steps import Steps

    if not isinstance(steps := client.private_training, Steps):
        client.train_privately(steps := Steps(client.config, client.report_defect))
        _mind_size(len(dataset), noise)
        if noise.examples < 1 / noise.delta <= len(dataset):  # the hub has judged the declared number
            client.report_defect(Defect("DeltaTooLarge", _LARGE_DELTA.format(noise.delta, noise.examples)))
        if isinstance(dataset, Subset):
            log.info(_SPLIT)
    survey = steps.surveyor.examine(dataset, options)
    repeats.check(dataset, survey)
    optimizer = PrivateOptimizer(model, optimizer, noise, loss_reduction, steps.take)
    steps.adopt(model)
    prober = Prober(steps, optimizer, options, survey.unusual_rows)
    return model, optimizer, PrivateLoader(dataset, noise, steps, optimizer, prober, micro_batches, options)


def _import_opacus() -> None:
    """Import Opacus, and undo its `logging.basicConfig`, after which the script's own would have no effect."""
    handlers = logging.root.handlers[:]
    try:
        import_module("opacus")
    except ModuleNotFoundError as e:
        raise ConfigError(_NO_OPACUS.format(e.name)) from e
    finally:
        logging.root.handlers[:] = handlers


def _mind_size(records: int, noise: Noise) -> None:
    """Warn in the site's log only: the true number of records is private."""
    if not noise.examples / 1.5 <= records <= noise.examples * 1.5:
        log.warning(
            "the data set has %d records, but the job declares %d examples for this site; epsilon holds, but batches "
            "have %.3g records on average instead of %d",
            records, noise.examples, records * noise.sample_rate, noise.batch_size,
        )  # fmt: skip
