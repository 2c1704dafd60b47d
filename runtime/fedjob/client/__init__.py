"""Client API for training scripts.

The script is the client: its process talks to the server directly, without an agent. At a site with several
processes (torchrun), only rank 0 talks to the server; it broadcasts the model to the others. Importing this
module is cheap: `init` loads grpc and numpy.

The functions call the `Client` that `init` has made.
"""

from __future__ import annotations

import atexit
import io
import logging
import os
import re
import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from traceback import walk_tb
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ..errors import OUT_OF_STEP, FedJobError, LocalProtocolError
from ..model import AnalyticsDataType, FLModel, MetaKey, ParamsType, Weights
from ..model.receipt import Receipt
from .client import Client, checked, error_text, never_trains
from .inputs import recording
from .process import first_error, signals, workers
from .weights.initial_offer import check_offer

if TYPE_CHECKING:
    from ..api.config import SiteConfig
    from ..tabular.boosted_trees.site.trees import Trees

__all__ = [
    "AnalyticsDataType",
    "Client",
    "FLModel",
    "MetaKey",
    "ParamsType",
    "Receipt",
    "add_case_scores",
    "add_predictions",
    "add_scores",
    "get_config",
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
    "log",
    "receive",
    "send",
    "send_statistics",
    "shutdown",
    "skip",
    "system_info",
    "train_trees",
]

_log = logging.getLogger("fedjob")
_TIMED_OUT = re.compile("timed? ?out", re.IGNORECASE)
_client: Client | None = None  # that `init` has made
_simulated: ContextVar[Client | None] = ContextVar("simulated", default=None)  # of a script in `fedjob.testing`
first_error.record_exceptions()  # a rank may fail before `init`, as it loads its model
recording.start_at_site()
workers.fork_by_default()


def init(model: Weights | None = None, *, rank: int | str | None = None, config_file: str | None = None) -> Client:
    """Join the job. Call this once, before the loop. `get_seed`, `partition` and `read_table` work without it.

    model: the initial model to offer: a state dict, or nested dicts, lists and tuples of tensors, NumPy or JAX arrays,
    or Keras variables. It is read only if the server has none and requests it from this site, at the latest during the
    first `is_running` or `receive`.
    rank: of this process within its site; default: torchrun's RANK, else 0.
    config_file: the site's configuration, which fedjob writes; default: the file that FEDJOB_CONFIG names.
    Returns the `Client` that the other functions use.
    Raises ValueError if `model` has no tensors, ConfigError if the script was not started by fedjob, or was
    started by a script that is itself in the job, IdentityError if the site's certificate is invalid, and GpuUnusable
    if the driver of a requested GPU does not work.
    """
    global _client
    if simulated := _simulated.get():
        check_offer(model)
        if model is not None:
            simulated.offer(model)
        return simulated
    if _client is not None and not _client.closed:
        if _client.process != os.getpid():
            raise LocalProtocolError(
                f"fedjob.init() was called in process {_client.process}, of which this process, {os.getpid()}, is a "
                "fork; use fedjob only in the process that called init()"
            )
        _log.warning("fedjob.init() was already called; continuing the existing session")
        if model is not None:  # `private` may have joined the job, without a model
            check_offer(model)
            _client.offer(model)
        return _client
    _client = Client(model, rank=rank, config_file=config_file)
    _report_exceptions()
    signals.handle_sigterm_as_pid1()
    atexit.register(shutdown)
    atexit.register(_exits)
    return _client


def joined() -> Client:
    """Return the client of this process; join the job first, if the script has not."""
    return init() if _simulated.get() or _client is None or _client.closed else _client


def site_config() -> SiteConfig | None:
    """Return the configuration of this site without joining the job; None if no job has started this process."""
    from ..api.config import is_site, read_site

    if (client := _simulated.get() or _client) is not None:
        return client.config
    return read_site() if is_site() else None


def is_running() -> bool:
    """Wait for the next task and return True; return False once the job is complete.

    A task stays the current one until `send` or `skip` answers it, or its round closes.
    Raises JobFailed if the job failed, ServerLost if the server was unreachable for too long, and Superseded or
    StaleAttempt if another process of this site has replaced this one. Uncaught, each has its own exit code.
    """
    return _current().is_running()


def receive(timeout: float | None = None, *, into: Any = None) -> FLModel | None:
    """Return the global model of the current task, or None once the job is complete.

    Without `into`, its tensors are the script's to keep, and it is the same object until `send` is called. With
    `into`, every call writes the global model, also over what the script has trained since an earlier one.
    timeout: seconds to wait for a task; None waits until the job ends.
    into: a module, (module, optimizer), or anything that `init` takes. Its tensors are overwritten, so that the model
    is in memory once; JAX arrays and numbers are replaced in their dict or list. If the job ends during the download,
    it may hold parts of the new model.
    Raises ReceiveTimeout, whatever `is_running` raises, and ValueError if `into` cannot hold the global model.

        received = fedjob.receive(into=model)
        print(f"round {received.current_round + 1} of {received.total_rounds}")
    """
    from .weights import temporaries

    client = _current()
    copies = temporaries.find_copies(into)
    received = client.receive(timeout, into=into)
    if copies and received is not None:
        client.note_copies(copies, received)
    return received


def send(model: FLModel, clear_cache: bool | None = None) -> Receipt:  # noqa: ARG001
    """Send the result of the current task. Ranks other than 0 send nothing: they wait for rank 0's receipt.

    model: for a task to train, the new `params`, with the site's weight in `meta["num_examples"]`; for a task to
    evaluate, only `metrics`. Metrics are weighted by `meta["num_evaluated"]`, the number of rows behind them.
    clear_cache: accepted for scripts written for NVFLARE, where it clears both models; fedjob leaves them
    unchanged.
    Returns the server's decision. A late or refused result does not raise: the script continues with the
    next round.
    Raises LocalProtocolError if there is no task; TypeError, ValueError or CodecError if the model
    cannot be sent.

        update = fedjob.FLModel(params=model.state_dict(), meta={"num_examples": len(dataset)})
        if not (receipt := fedjob.send(update)):
            print(receipt.reason, receipt.message)
    """
    return _current().send(model)


def add_scores(labels: Any, probabilities: Any, *, name: str = "", classes: Any = None) -> None:
    """Add the received classifier's predictions to the next `send`, for a pooled evaluation of all sites' rows.

    The round gets metrics such as auc, average_precision and f1, and the report a table with intervals, and curves. Only
    counts by label and bin leave the site, and none if it withholds its metrics. A site may lack a class, or any row.
    labels, probabilities: for two classes, [rows] of 0 or 1, and [rows]. For several classes, [rows] of class numbers or
    names, and [rows, classes]. For several labels, [rows, labels] of 0, 1 or NaN (unknown), and [rows, labels].
    name: of a subgroup or a further outcome; call the function once for each name in a task.
    classes: the names of the columns, unless a data frame has them.
    Raises ValueError for other values, and LocalProtocolError without a task or if that has other scores of this name.

        received = fedjob.receive(into=model)
        probabilities = model(x_test).sigmoid()
        fedjob.add_scores(y_test, probabilities)
        fedjob.add_scores(y_test[is_female], probabilities[is_female], name="female")
    """
    _current().add_scores(labels, probabilities, name=name, classes=classes)


def add_predictions(targets: Any, predictions: Any, *, name: str = "", columns: Any = None) -> None:
    """Add the received regression model's predictions to the next `send`, as `add_scores` does for a classifier.

    The round gets the metrics mae, rmse and r2 of all sites' rows together. Only sums leave the site.
    targets, predictions: [rows] or [rows, targets]. A row whose target is NaN does not count for that target.
    columns: the names of several targets, unless a data frame has them.

        fedjob.add_predictions(age, model(x_test))
    """
    _current().add_predictions(targets, predictions, name=name, columns=columns)


def add_case_scores(measure: str, values: Any, *, name: str = "", classes: Any = None) -> None:
    """Add a score that each case has, such as Dice, to the next `send`, as `add_scores` does for a classifier.

    The report gets the mean, standard deviation and number of all sites' cases for each class. The round gets each mean
    as a metric, such as dice_liver, and the mean over the classes as dice. Only sums leave the site.
    values: [cases] or [cases, classes], with NaN where a case lacks a class, as in MONAI's metrics.

        fedjob.add_case_scores("dice", dice_metric.get_buffer(), classes=["liver", "tumour"])
    """
    _current().add_case_scores(measure, values, name=name, classes=classes)


def is_evaluate_only() -> bool:
    """Return whether this site never trains in this job: it has `evaluateOnly`, or the job has 0 rounds.

    It works before `init`, too, so a script can ask before it splits its data, and score all rows instead of a held-out
    share. Outside a job, it returns False.
    """
    job = site_config()
    return job is not None and never_trains(job)


def send_statistics(columns: Any, *, min_count: int = 0) -> None:
    """Take part in a job whose workflow is `Statistics`; return when it is complete. It joins the job if necessary.

    columns: a table of pandas, polars or pyarrow, a structured array, or a mapping of names to values [n]: numbers,
    dates, durations or categories, with NaN, None or the like where one is missing. Only the job's columns are
    summarized; the others help to find repeated patients.
    min_count: this site's own smallest cell, if it is larger than the job's `minCount`.

    If a feature is missing or unusable, the site declines its tasks with this reason, and raises ValueError once the
    job is complete. Raises LocalProtocolError in a job of another workflow, and whatever `is_running` raises.
    """
    from ..tabular.statistics.site import take_part

    take_part(joined(), columns, min_count)


def train_trees(
    features: Any, labels: Any, *, weights: Any = None, validation: tuple[Any, Any] | None = None
) -> Trees | None:
    """Take part in a job whose workflow is `BoostedTrees`, until it is complete. It joins the job if necessary.

    features: numbers, with NaN where one is missing: a table of pandas, polars or pyarrow, whose columns are matched
    with those of other sites by name, or a matrix [rows, columns].
    labels: [rows]; classes count from 0. weights: [rows], of the rows in training.
    validation: (features, labels) of other rows, on which each round is scored. If `is_evaluate_only()`, the site
    scores the rows of both.
    Returns the final model, with `predict` and `save`; None if the site was not connected when the job ended.

    If an argument is unusable, the site declines its tasks with this reason, and raises ValueError once the job is
    complete. Raises LocalProtocolError in a job of another workflow, and whatever `is_running` raises.

        model = fedjob.train_trees(train[columns], train["default"], validation=(test[columns], test["default"]))
    """
    from ..tabular.boosted_trees.site.trainer import take_part

    return take_part(joined(), features, labels, weights, validation)


def fit_regression(table: Any, *, terms: Callable[[Any], Any] | None = None) -> None:
    """Take part in a job whose workflow is `Regression`, until it is complete. It joins the job if necessary.

    table: with the columns that `spec.workflow.options` names: a table of pandas, polars or pyarrow, or a dict of
    columns. Rows that lack one of their values are left out.
    terms: with the option `scriptTerms`, a function that takes rows of a pandas table and returns further columns of
    the model as a data frame, such as formulaic's model matrix. Each row's terms must follow from that row alone.

    If the table is unusable, or so small that its sums could disclose its rows, the site declines with this reason,
    and raises ValueError once the job is complete. Raises LocalProtocolError in a job of another workflow, and whatever
    `is_running` raises.

        fedjob.fit_regression(fedjob.read_table("patients.csv", ["died", "age"], text=["smoking"]))
    """
    from ..tabular.regression.site.participant import take_part

    take_part(joined(), table, terms)


def skip(reason: str) -> Receipt:
    """Decline the current task, with a reason. The job continues without this site until the next round.

    reason: a sentence for the job's history. It leaves the site, so it must not quote data.
    Raises LocalProtocolError if no task was received.
    """
    return _current().skip(reason)


def log(
    key: str,
    value: Any = None,
    data_type: AnalyticsDataType | str | None = None,  # noqa: ARG001 - scripts written for NVFLARE pass it
    *,
    global_step: int | None = None,
    step: int | None = None,
    **unknown: Any,
) -> None:
    """Record a scalar on the server, for the report. Only rank 0 sends it.

    The value belongs to the current round; after `send`, to the round of that result. Never blocks: a value waits in
    memory until the server has it on disk, and is recorded once. It is dropped once this process has left the job,
    since a thread or an exit handler may log later.

    key: name of the scalar. value: a single number, any float.
    step, global_step: two names for the script's own count of steps, an integer from 0. A negative one, which
    trainers use before their first step, means that the value has no step.
    data_type: accepted for scripts written for NVFLARE, and ignored.
    Raises TypeError or ValueError for invalid arguments, on every rank.

        fedjob.log("loss", loss.item(), step=step)
    """
    if unknown:
        raise TypeError(f"fedjob.log() has no option {', '.join(unknown)}; expected data_type, global_step or step")
    at = global_step if step is None else step
    checked(key, value, at)  # a wrong argument is an error with or without a job
    _current().log(key, value, step=at)


def is_train() -> bool:
    """Return whether the current task is to train."""
    return get_task_name() == "train"


def is_evaluate() -> bool:
    """Return whether the current task is to evaluate: send `FLModel(metrics=…)`."""
    return get_task_name() == "validate"


def is_submit_model() -> bool:
    """Return whether the current task is to submit the site's own best model: send `FLModel(params=…)`."""
    return get_task_name() == "submit_model"


def get_task_name() -> str:
    """Return the name of the current task: "train", "validate" or "submit_model"; "" if there is none."""
    return _current().get_task_name()


def get_job_id() -> str:
    """Return the unique ID of the job."""
    return str(_current().system_info()["job_id"])


def get_site_name() -> str:
    """Return the name of this site, as in the job file. It works before `init`, too."""
    return (site_config() or _current().config).site


def get_seed() -> int:
    """Return the job's `spec.workflow.seed`, which is the same at all sites. It works before `init`, too.

    Outside a job, the seed is 0. It has up to 63 bits; for a library that takes only 32, pass `get_seed() % 2**32`.

        torch.manual_seed(fedjob.get_seed())
        model = new_model()
    """
    job = site_config()
    return int(job.workflow["seed"]) if job else 0


def get_config() -> dict[str, Any]:
    """Return the job as this site sees it.

    The keys are "job" (with "name" and "uid"), "site", "sites" (all names, sorted) and "workflow" (as in the job file).
    The workflow includes its defaults, such as None for `stopWhen`, in a local run and at every site.
    """
    return _current().get_config()


def system_info() -> dict[str, Any]:
    """Return the identity of this process: job_id, site_name, rank, world_size."""
    return _current().system_info()


def shutdown() -> None:
    """Leave the job, once the server has all logged values. Called automatically when the script ends."""
    if client := _simulated.get() or _client:
        client.shutdown()


def _current() -> Client:
    if (client := _simulated.get() or _client) is None:
        raise LocalProtocolError("call fedjob.init() first")
    return client


def _report_exceptions() -> None:
    """Report to the server why a script dies, so that an error in user code differs from a lost process."""
    before: Callable[..., Any] = sys.excepthook
    before_in_thread: Callable[..., Any] = threading.excepthook
    process = os.getpid()

    def hook(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        if _client is not None and _client.group is not None and not _client.closed and _out_of_step(error):
            error.add_note(f"fedjob: {OUT_OF_STEP}.")
        before(kind, error, trace)
        if isinstance(sys.stderr, io.StringIO) and sys.__stderr__ and isinstance(error, FedJobError):
            sys.__stderr__.write(sys.stderr.getvalue())  # torch.distributed's hook prints it only if this one returns
        if os.getpid() == process and _client is not None:
            _exits()
            _client.shutdown(error)
            if isinstance(error, FedJobError):
                raise SystemExit(error.exit_code)  # the interpreter shuts down as usual, with this exit code

    def hook_in_thread(args: threading.ExceptHookArgs) -> None:
        before_in_thread(args)
        if os.getpid() == process and _client is not None and args.exc_value is not None:
            name = args.thread.name if args.thread else "a thread"
            _client.thread_failure = f", after {name} failed with {error_text(args.exc_value)}"

    sys.excepthook, threading.excepthook = hook, hook_in_thread


def _exits() -> None:
    if _client is not None:
        _client.exiting = True


def _out_of_step(error: BaseException) -> bool:
    """Return whether an error may come from ranks out of step: a collective of torch has waited in vain."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_tb(error.__traceback__))
    return any(str(name).startswith("torch.distributed") for name in modules) and bool(_TIMED_OUT.search(str(error)))
