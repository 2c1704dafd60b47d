"""fedjob: federated learning on Kubernetes.

A training script takes part in a job with four calls::

    import fedjob

    fedjob.init(model.state_dict())
    while fedjob.is_running():
        fedjob.receive(into=model)
        ...                                    # train as usual
        fedjob.send(fedjob.FLModel(params=model.state_dict(), meta={"num_examples": len(data)}))

With a trainer of Lightning, Hugging Face or MONAI, `fedjob.patch(trainer)` replaces all but `is_running`.

`fedjob.run("job.yaml")` runs a job on this machine, and `fedjob.cluster` runs it on a cluster.

Importing this package loads no heavy dependency.
"""

# So that `inspect.signature` works, although only type checkers import some of the types.
from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

# First, because the modules below read it.
__version__ = "0.6.0"

from . import errors
from .client import (
    Client,
    Receipt,
    add_case_scores,
    add_predictions,
    add_scores,
    fit_regression,
    get_config,
    get_job_id,
    get_seed,
    get_site_name,
    get_task_name,
    init,
    is_evaluate,
    is_evaluate_only,
    is_running,
    is_submit_model,
    is_train,
    log,
    receive,
    send,
    send_statistics,
    shutdown,
    skip,
    system_info,
    train_trees,
)
from .errors import (
    FedJobError,
    GpuUnusable,
    JobFailed,
    LocalProtocolError,
    NotAdmitted,
    NotWanted,
    ReceiveTimeout,
    RoundRestarted,
    ServerLost,
    StaleAttempt,
    Superseded,
)
from .model import AnalyticsDataType, FLModel, MetaKey, ParamsType

if TYPE_CHECKING:
    import numpy as np
    import pandas as pd
    from numpy.typing import NDArray

    from .notebook import ComparedRuns, RunOrFolder
    from .results.complete_run import CompleteRun
    from .tabular.boosted_trees.site.trees import Trees

__all__ = [
    "AnalyticsDataType",
    "Client",
    "FLModel",
    "FedJobError",
    "GpuUnusable",
    "JobFailed",
    "LocalProtocolError",
    "MetaKey",
    "NotAdmitted",
    "NotWanted",
    "ParamsType",
    "Receipt",
    "ReceiveTimeout",
    "RoundRestarted",
    "ServerLost",
    "StaleAttempt",
    "Superseded",
    "__version__",
    "add_case_scores",
    "add_predictions",
    "add_scores",
    "compare",
    "fit_regression",
    "fold",
    "get_config",
    "get_data_sites",
    "get_job_id",
    "get_seed",
    "get_site_name",
    "get_task_name",
    "init",
    "is_evaluate",
    "is_evaluate_only",
    "is_running",
    "is_submit_model",
    "is_train",
    "load",
    "load_trees",
    "log",
    "partition",
    "patch",
    "private",
    "read_table",
    "receive",
    "run",
    "send",
    "send_statistics",
    "shutdown",
    "skip",
    "system_info",
    "train_trees",
]


def partition(
    labels: Any,
    method: Literal["iid", "dirichlet", "label", "quantity"] = "iid",
    *,
    alpha: float | None = None,
    classes: int | None = None,
    bins: int | Sequence[float] | None = None,
    groups: Any = None,
    min_rows: int = 1,
    site: int | str | None = None,
    sites: int | Sequence[str] | None = None,
    seed: int | None = None,
) -> NDArray[np.int64]:
    """Return this site's rows of a dataset that all sites of an experiment share: positions, int64, in random order.

    Sites that pass the same arguments get disjoint parts, which cover all rows. It works before `init`, too.
    A site gets the same share of each class in a training set and a test set; for "label", both need the same classes.
    labels: a list, array, tensor or column with a label or a one-hot vector for each row. For "iid" and "quantity",
    the number of rows is enough.
    method: "iid": equal random parts. "dirichlet": each class is divided in shares from a Dirichlet distribution.
    "label": each site has a few classes. "quantity": random parts whose sizes follow a Dirichlet distribution.
    alpha: of the Dirichlet distribution, default 0.5. With 0.1, the sites differ widely; with 100, hardly.
    classes: for "label", the number of classes at each site; a site has fewer if the classes lack the rows.
    bins: for a continuous target, the number of quantile bins that serve as classes, or the edges between bins, such
    as [2, 5, 10]. Quantiles differ between a training and a test set; edges do not.
    groups: an ID for each row, such as that of its patient. The rows of a group stay at one site. Shares and `min_rows`
    then count groups, and the class of a group is its most frequent label.
    min_rows: a site with fewer rows gets the rest from larger sites, of its own classes if they can spare them.
    site: a name, or a position from 0 among the sorted names. sites: their names, or their number. Pass
    `get_data_sites()` to divide the data only between simulated sites that share it.
    seed: of the split. These three default to the job's; outside a job, pass `site` and `sites`, and the seed is 0.
    Raises TypeError or ValueError for invalid arguments, missing labels, or too few rows for the sites.
    """
    from .client import site_config
    from .tabular import folds, partitioning

    if job := site_config() if site is None or sites is None or seed is None else None:
        seed = job.workflow["seed"] if seed is None else seed
        sites = job.sites if sites is None else sites
        site = job.site if site is None else site
        if isinstance(site, str) and not isinstance(sites, Iterable):
            site, _ = partitioning.position(site, job.sites)
    if site is None or sites is None:
        raise errors.ConfigError(
            "partition(): this process is not a site of a job; start the script with `fedjob run job.yaml`, or pass "
            "site and sites, such as site=0, sites=10. For a debugger, use `fedjob run job.yaml --debug`"
        )
    index, count = partitioning.position(site, sites)
    options = {"alpha": alpha, "classes": classes, "bins": bins}
    seed = 0 if seed is None else seed
    if groups is None:
        return partitioning.split(labels, method, count, seed, min_rows, **options)[index]
    names = folds.name_ids(groups, "partition(): groups")
    return partitioning.split_groups(labels, names, method, count, seed, min_rows, **options)[index]


def get_data_sites() -> list[str]:
    """Return the sorted names of the sites that read the same data as this one, itself included.

    In a local run, these are the sites whose `data` is the same path; in `fedjob.testing.run`, all sites. On a cluster
    or a site's machine, it is this site alone. It works before `init`, too. Outside a job, the list is empty.
    With it, one script divides a file between simulated sites, and keeps all rows at a real site:

        rows = fedjob.partition(len(table), sites=fedjob.get_data_sites())
    """
    from .api.config import data_sites
    from .client import site_config

    job = site_config()
    if job is None:
        return []
    is_in_memory = not job.server
    return sorted(job.sites if is_in_memory else data_sites() or [job.site])


def fold(ids: Any, k: int, *, seed: int = 0) -> NDArray[np.int64]:
    """Return the fold of each row for k-fold cross-validation: int64, from 0 to k - 1. It works outside a job, too.

    The fold follows from a hash of the ID. So all rows of one person are in one fold, at every site and in every
    release, and adding rows moves no others. The folds are of about equal size, and are not stratified.
    ids: a list, array or column with the ID of each row's person. 17, 17.0 and "17" are the same ID; "017" is another.
    seed: gives other folds, for repeated cross-validation. The job's seed does not change them.
    Raises TypeError or ValueError for invalid arguments, and for a row without an ID.

        held_out = fedjob.fold(table["patient_id"], 5) == int(os.environ["FOLD"])
    """
    from .tabular.folds import assign_folds

    return assign_folds(ids, k, seed)


def read_table(
    path: str | os.PathLike[str],
    columns: Sequence[str] | None = None,
    *,
    text: Sequence[str] = (),
    schema: str | os.PathLike[str] | Mapping[str, Any] | None = None,
    missing: Sequence[str | float] | Mapping[str, Sequence[str | float]] = (),
    not_missing: Sequence[str] = (),
    decimal: Literal[".", ","] | None = None,
    separator: str | None = None,
    encoding: str | None = None,
    sheet: str | None = None,
    header_line: int | None = None,
    skip_lines: Sequence[int] = (),
    all_rows: bool = False,
    max_bytes: int | None = None,
) -> pd.DataFrame:
    """Return a CSV file, an Excel workbook or a Parquet file as a pandas DataFrame. Needs the extra `tables`.

    Numbers are float64, with NaN where one is missing. It works before `init`, and outside a job.
    columns: the numeric columns to return, by name and in this order. By default, all columns of the file, as text
    if a cell is not a number. With `schema`, the fields to return.
    text: columns to return as text, such as labels or codes. They follow `columns`.
    schema: a Frictionless Table Schema, as the path of a JSON or YAML file or as a mapping. It sets the columns,
    their types and their categories, and the table must satisfy its constraints.
    missing: more markers for missing values, such as [-999], or those of single columns, such as {"chol": [0]}.
    not_missing: default markers that are ordinary values in text columns, such as ["NA"] for Namibia.
    decimal: the decimal mark, for a file in which 1,234 or 1.234 is ambiguous.
    separator: the character between cells, if it is not a comma, semicolon, tab or "|".
    encoding: of a CSV file that is not in UTF-8, such as "cp1250" or "utf-16-le". It is never guessed.
    sheet: the name of a workbook's sheet, if several could hold the table.
    header_line: the number of the header's line, from 1, if it is not detected.
    skip_lines: the numbers of lines to leave out, such as totals or a second header; -1 is the last row.
    all_rows: treat every row below the header as data, even if it looks like a total or a note.
    max_bytes: the size limit of the unpacked file; 2 GiB by default.
    Raises OSError if the file cannot be read, and ValueError if its text is not in the encoding, a column is missing,
    a number is in doubt or the schema is violated. The message names the site, the column and the line or rule, and
    quotes no cell.

        table = fedjob.read_table("patients.csv", ["age", "bmi"], text=["diagnosis"])
        table = fedjob.read_table("patients.xlsx", schema="schema.json")
    """
    from .client import site_config
    from .client.inputs.current import find_usage
    from .tabular import table_files

    layout = {"sheet": sheet, "header_line": header_line, "skip_lines": skip_lines, "all_rows": all_rows}
    cells = {"missing": missing, "not_missing": not_missing, "decimal": decimal}
    dialect = {"separator": separator, "encoding": encoding, "max_bytes": max_bytes}
    options = table_files.check_arguments(columns, text, schema, layout | cells | dialect)
    try:
        table = table_files.read_table(path, columns, text, schema, options)
    except ValueError as e:
        site = f"site {job.site}: " if (job := site_config()) else ""
        raise ValueError(f"{site}{e}") from None
    if (usage := find_usage()) is not None:
        usage.read.update(table.columns)
    return table


def patch(
    trainer: Any, *, fresh_optimizer: bool = False, local_epochs: float | None = None, local_steps: int | None = None
) -> None:
    """Let a trainer take part in the job: it receives the global model before it trains, and sends the result.

    trainer: a `Trainer` of Lightning or Hugging Face; see `fedjob.lightning` and `fedjob.hf`. Or a
    `SupervisedTrainer` of MONAI, whose `run` then answers one task. Its own number of epochs or steps is what one round
    trains.
    fresh_optimizer: start each round without the optimizer's state, such as momentum. The learning rate schedule
    continues.
    local_epochs, local_steps: for Hugging Face, the length of a round in place of the trainer's own. MONAI takes
    only `local_epochs`, as a whole number.
    Raises TypeError for any other object, and ValueError for a trainer that cannot train round by round.

        fedjob.patch(trainer)
        while fedjob.is_running():
            trainer.fit(model, datamodule=data)
    """
    packages = {kind.__module__.partition(".")[0] for kind in type(trainer).__mro__}
    if packages & {"lightning", "pytorch_lightning"}:
        from . import lightning

        if local_epochs is not None or local_steps is not None:
            raise ValueError("patch(): with Lightning, set a round's length with the Trainer's max_epochs or max_steps")
        lightning.patch(trainer, fresh_optimizer=fresh_optimizer)
    elif "transformers" in packages:
        from . import hf

        hf.patch(trainer, fresh_optimizer=fresh_optimizer, local_epochs=local_epochs, local_steps=local_steps)
    elif packages >= {"monai", "ignite"}:
        from . import monai

        if local_steps is not None:
            raise ValueError(
                "patch(): with MONAI, set a round's length with local_epochs and the trainer's epoch_length"
            )
        monai.patch(trainer, fresh_optimizer=fresh_optimizer, local_epochs=local_epochs)
    else:
        name = f"{type(trainer).__module__}.{type(trainer).__qualname__}"
        raise TypeError(
            f"patch(): expected a Trainer of Lightning or Hugging Face, or MONAI's SupervisedTrainer, got {name}"
        )


def private(
    model: Any,
    optimizer: Any,
    dataset: Any,
    *,
    loss_reduction: str = "mean",
    batch_size: int | None = None,
    micro_batches: int = 1,
    **loader_options: Any,
) -> tuple[Any, Any, Any]:
    """Return the model, optimizer and loader for differential privacy with the unit Record. Needs the extra `privacy`.

    In each round, iterate over the loader to its end, with one `backward()` and one `step()` for each batch. Call
    this before the loop or in each round. It joins the job if necessary. With the unit Site, the training is plain.
    A job without differential privacy fails with the defect NotPrivate.
    model: a torch module, which is returned itself. dataset: the site's records, with a length and an index.
    loss_reduction: "mean" or "sum": how the loss combines the records of a batch.
    batch_size: for plain training, default 64. With the unit Record, omit it or repeat the job's `batchSize`.
    micro_batches: the loader yields each batch in so many parts, to save memory; the weights change after the last.
    loader_options: collate_fn, num_workers, pin_memory, prefetch_factor and worker_init_fn, as for a DataLoader.
    Raises TypeError or ValueError for what cannot be trained privately. The loader, the optimizer and `send` raise
    LocalProtocolError if the script's loop would break the guarantee.

        model, optimizer, loader = fedjob.private(model, optimizer, dataset)
    """
    from .training.dp_sgd import private

    return private(model, optimizer, dataset, loss_reduction, batch_size, micro_batches, loader_options)


def load(model: Any, path: str | os.PathLike[str], include: Sequence[str] = ()) -> None:
    """Load a job's final model into a torch module, or into nested dicts and lists of tensors, arrays or variables.

    model: built as in the training script. JAX arrays and numbers are replaced in their dict or list.
    path: the folder of a run or an export, or the file that `fedjob download` writes.
    include: the job's `spec.model.exchange.include`, if it excludes trained tensors; the module keeps its own.
    Raises OSError or CodecError if it cannot be read, and ValueError if the module has other tensors, other frozen
    weights or other settings of its adapter than the job's, or cannot hold the file's values.
    """
    from .training import final_model

    final_model.load(model, path, include)


def load_trees(path: str | os.PathLike[str]) -> Trees:
    """Return the model of a `BoostedTrees` job, with `predict`, `save`, `features` and `importance`.

    path: its model.safetensors or best.safetensors, or the folder of its run or its export.
    Raises OSError, and ValueError if the file has no trees.
    """
    from pathlib import Path

    from .tabular.boosted_trees.site import trees

    return trees.load(Path(path))


def run(
    job: str | os.PathLike[str] | Mapping[str, Any],
    *,
    rounds: int | None = None,
    sites: int | None = None,
    set: Mapping[str, Any] | None = None,  # noqa: A002 - as the option --set
    data: Mapping[str, str | os.PathLike[str]] | None = None,
    runs: str | os.PathLike[str] = "runs",
    resume: bool = False,
    in_place: bool = False,
    policy: str | os.PathLike[str] | Mapping[str, str | os.PathLike[str]] | None = None,
) -> CompleteRun:
    """Run a job on this machine, as `fedjob run` does, and return its model and history.

    job: path of the job file, or its content as a dict; the files of the current folder then belong to the job.
    A file with several jobs runs them in order, and the result is that of the last.
    rounds: number of rounds, if not the job's. set: other fields to change, such as {"trainer.env.LR": 0.05}.
    sites: simulate so many sites instead of the listed ones, as `fedjob run --sites` does.
    data: the path or database URL of each data set that `sites[].data` names. runs: the folder that holds all run folders.
    resume: continue the job's last run. in_place: run all scripts in the job's folder, instead of a copy for each site.
    policy: the file of all sites' policy, or files by site.

    Raises JobFailed if the job fails, JobFileError for an invalid job, and ConfigError if this machine lacks what the
    job needs.

        run = fedjob.run("job.yaml", rounds=3)
        print(run.metrics)
        model.load_state_dict(run.model)
    """
    errors.require_posix()
    from .base import interrupts

    with interrupts.watched():  # imports can swallow an interrupt too
        from . import notebook
        from .jobfile.arguments import read_overrides

        policies = [f"{site}={path}" for site, path in policy.items()] if isinstance(policy, Mapping) else [policy]
        options = [os.fspath(each) for each in policies if each is not None]
        overrides = read_overrides(set, rounds)
        return notebook.run(
            job, overrides, data or {}, runs, resume=resume, in_place=in_place, policies=options, sites=sites
        )


def compare(
    runs: Iterable[RunOrFolder] | Mapping[str, RunOrFolder] | os.PathLike[str], *, over: Sequence[str] = ()
) -> ComparedRuns:
    """Compare runs, as `fedjob report` does. A notebook shows the result as a picture of their curves.

    runs: results of `fedjob.run` or paths of run folders, in a list, or in a dict whose keys are their labels;
    or the path of a series.
    over: further fields to average over, besides workflow.seed and trainer.env.FOLD.
    Raises ValueError for a folder that holds no run or a damaged one, and OSError if one cannot be read.

        both = fedjob.compare({"FedAvg": "runs/mnist-01", "FedProx": "runs/mnist-02"})
        print(both)
        both.save("comparison.html")
    """
    errors.require_posix()
    from . import notebook

    return notebook.compare(runs, over)
