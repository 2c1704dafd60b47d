"""Run an unmodified Flower ClientApp at a fedjob site. The job file replaces the ServerApp."""

import argparse
import os
import pkgutil
import sys
import time
import tomllib
from pathlib import Path
from typing import Any

os.environ["FLWR_TELEMETRY_ENABLED"] = "0"  # Flower reads this on import
os.environ["FLWR_DISABLE_UPDATE_CHECK"] = "1"

import flwr

if not flwr.__version__.startswith("1.42."):  # the adapter uses Flower's internals
    sys.exit(f"the adapter does not support Flower {flwr.__version__}; install flwr==1.42.0")

import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, Context, Message, Metadata, RecordDict
from flwr.clientapp import ClientApp
from flwr.common import Code, EvaluateIns, FitIns, GetParametersIns, ndarrays_to_parameters, serde
from flwr.common import parameters_to_ndarrays as to_ndarrays
from flwr.common.config import flatten_dict
from flwr.compat.common import recorddict_compat as compat
from flwr.proto import recorddict_pb2

import fedjob

# Change these three if your strategy sets arrayrecord_key, configrecord_key or weighted_by_key.
ARRAYS_KEY = "arrays"
CONFIG_KEY = "config"
WEIGHT_KEY = "num-examples"
WORKFLOWS = ("FedAvg", "FedAvgM", "FedOpt", "Median", "TrimmedMean", "Krum", "RFA", "CenteredClipping", "NormClipping")
SERVER_MODS = {"secagg_mod", "secaggplus_mod", "fixedclipping_mod", "adaptiveclipping_mod"}

Arrays = dict[str, np.ndarray]
Values = dict[str, Any]
Reply = tuple[Arrays, float | None, Values]  # arrays, examples (None if the app lacks the function), metrics


class StrictConfig(ConfigRecord):
    """Stops an app that asks for a setting which only the ServerApp knows, before it can use a default."""

    unset: tuple[str, ...] = ()

    def __contains__(self, key: object) -> bool:
        is_given = super().__contains__(key)
        if not is_given and key not in self.unset:
            fix = f"pass it with --train-config or --evaluate-config, or --unset {key} if your ServerApp never sends it"
            sys.exit(f"the app asks for the setting {key!r}; {fix}")
        return is_given

    def __getitem__(self, key: str) -> Any:
        if key not in self:
            raise KeyError(key)
        return super().__getitem__(key)


def parse_config(pairs: list[str] | None, server_round: int = 0) -> Values:
    config = {}
    for pair in pairs or ():
        text = os.path.expandvars(pair).replace("{round}", str(server_round))
        try:
            config |= flatten_dict(tomllib.loads(text))
        except ValueError:
            raise ValueError(f"cannot read {pair!r}; pass one TOML pair, such as lr=0.1 or name='adam'") from None
    return config


def name_arrays(model: Any) -> Arrays:
    """Convert a state dict or a list of arrays. A list's positions become its names, as in an ArrayRecord."""
    if isinstance(model, list | tuple):
        model = {str(position): value for position, value in enumerate(model)}
    names = list(model)
    if all(name.isdecimal() for name in names):
        names.sort(key=int)  # a safetensors file puts "10" before "2"
    return {name: np.asarray(model[name]) for name in names}


def call(app: ClientApp, context: Context, kind: str, content: RecordDict, group: str = "") -> RecordDict:
    if kind in ("train", "evaluate"):
        content.update({name: StrictConfig(dict(record)) for name, record in content.config_records.items()})
    # Without explicit metadata, a Message can be built only inside Flower's runtime.
    metadata = Metadata(context.run_id, kind, 1, context.node_id, "", group, time.time(), ttl=1e9, message_type=kind)
    try:
        reply = app(Message(content=content, metadata=metadata), context)
    except KeyError as error:
        fix = "pass it with --train-config, --evaluate-config or --node-config, or check ARRAYS_KEY and CONFIG_KEY"
        raise RuntimeError(f"the app lacks the key {error}; {fix}") from error
    if reply.has_error():
        raise RuntimeError(f"the app replied to {kind} with an error: {reply.error.reason}")
    return reply.content


def ask_message_app(app: ClientApp, context: Context, kind: str, arrays: Arrays, config: Values, number: int) -> Reply:
    if kind == "evaluate" and "evaluate.default" not in app._registered_funcs:
        return {}, None, {}
    record = ArrayRecord({name: Array(value) for name, value in arrays.items()})
    settings = ConfigRecord(config | {"server-round": number})
    reply = call(app, context, kind, RecordDict({ARRAYS_KEY: record, CONFIG_KEY: settings}))
    metrics = dict(next(iter(reply.metric_records.values()), {}))
    if len(reply.metric_records) != 1 or WEIGHT_KEY not in metrics or len(reply.array_records) > 1:
        raise ValueError(f"{kind} must reply with at most one ArrayRecord, and one MetricRecord with {WEIGHT_KEY!r}")
    examples = metrics.pop(WEIGHT_KEY)
    trained = next(iter(reply.array_records.values()), {})
    return {name: value.numpy() for name, value in trained.items()}, examples, metrics


def ask_client_fn(app: ClientApp, context: Context, kind: str, arrays: Arrays, config: Values, number: int) -> Reply:
    if list(arrays) != [str(position) for position in range(len(arrays))]:  # else the order would be a guess
        raise ValueError("a NumPyClient needs a whole list of arrays; use --initial in place of spec.model.initial")
    parameters = ndarrays_to_parameters(list(arrays.values()))
    if kind == "train":
        content = compat.fitins_to_recorddict(FitIns(parameters, config), keep_input=False)
        result = compat.recorddict_to_fitres(call(app, context, kind, content, str(number)), keep_input=False)
    else:
        content = compat.evaluateins_to_recorddict(EvaluateIns(parameters, config), keep_input=False)
        result = compat.recorddict_to_evaluateres(call(app, context, kind, content, str(number)))
    if result.status.code == Code.EVALUATE_NOT_IMPLEMENTED:
        return {}, None, {}
    if result.status.code != Code.OK:
        raise RuntimeError(f"the app replied to {kind} with an error: {result.status.message}")
    if kind == "train":
        return name_arrays(to_ndarrays(result.parameters)), result.num_examples, dict(result.metrics)
    return {}, result.num_examples, {**result.metrics, "loss": result.loss}


def check_support(app: ClientApp) -> None:
    if fedjob.get_config()["workflow"]["type"] not in WORKFLOWS:
        raise ValueError(f"a ClientApp cannot run this workflow; set workflow.type to one of {', '.join(WORKFLOWS)}")
    if fedjob.system_info()["world_size"] > 1:
        raise ValueError("a ClientApp runs in one process; remove trainer.processesPerNode and use one node")
    if mods := SERVER_MODS & {getattr(mod, "__name__", "") for mod in app._mods}:
        raise ValueError(f"{min(mods)} needs Flower's server; remove it, and set spec.privacy in the job file")


def check_update(arrays: Arrays, trained: Arrays) -> None:
    """Flower accepts other names, shapes and dtypes than those of the initial model, but fedjob does not."""
    for name in arrays | trained:
        before, after = (f"{x[name].dtype}{x[name].shape}" if name in x else "absent" for x in (arrays, trained))
        if before != after:
            raise ValueError(f"array {name!r} is {before} in the model and {after} in the reply; make --initial match")


def create_context(project: Values, options: argparse.Namespace, kept: Arrays | None) -> Context:
    run_config = flatten_dict(project.get("config"))
    overrides = parse_config(options.run_config)
    if unknown := overrides.keys() - run_config.keys():
        raise ValueError(f"--run-config: {min(unknown)!r} is unknown; add it to [tool.flwr.app.config]")
    sites = fedjob.get_config()["sites"]
    position = sites.index(fedjob.get_site_name())
    node_config = {"partition-id": position, "num-partitions": len(sites)} | parse_config(options.node_config)
    stored = recorddict_pb2.RecordDict.FromString(kept["state"].tobytes() if kept else b"")
    state = serde.recorddict_from_proto(stored)
    node_id = position + 2  # node 1 is Flower's server
    return Context(run_id=1, node_id=node_id, node_config=node_config, state=state, run_config=run_config | overrides)


def create_model(app: ClientApp, context: Context, source: str) -> Arrays:
    if source == "get_parameters":
        reply = call(app, context, source, compat.getparametersins_to_recorddict(GetParametersIns({})))
        model = to_ndarrays(compat.recorddict_to_getparametersres(reply, keep_input=False).parameters)
    else:
        model = pkgutil.resolve_name(source)()
    if hasattr(model, "state_dict"):
        model = ArrayRecord(model.state_dict())
    if isinstance(model, ArrayRecord):
        model = {name: value.numpy() for name, value in model.items()}
    if not isinstance(model, dict | list) or not model:
        raise ValueError(f"--initial {source} gave no arrays; name a MODULE:FUNCTION that returns a list or dict")
    arrays = name_arrays(model)
    return name_arrays(list(arrays.values())) if app._call else arrays


def select_numbers(client: fedjob.Client, metrics: Values) -> dict[str, float]:
    numbers = {name: float(value) for name, value in metrics.items() if isinstance(value, int | float)}
    for name in metrics.keys() - numbers.keys():
        client.warn("MetricDropped", f"the metric {name!r} is not recorded; report it as single numbers")
    return numbers


def answer_task(client: fedjob.Client, app: ClientApp, project: Values, options: argparse.Namespace) -> None:
    received = fedjob.receive()
    if received is None:
        return
    ask = ask_client_fn if app._call else ask_message_app
    arrays = name_arrays(received.params)
    finished = received.current_round
    context = create_context(project, options, received.keep)  # a repeated round must start from the same state
    evaluated, scores = None, {}
    if finished and not options.no_evaluate:  # Flower evaluates after each round, but not before the first
        config = parse_config(options.evaluate_config, finished)
        _, evaluated, scores = ask(app, context, "evaluate", arrays, config, finished)
    metrics = select_numbers(client, scores)
    meta = {"num_evaluated": evaluated} if scores else {}
    if not fedjob.is_train():  # keeps no state, because a run that gets more rounds repeats this call
        fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
        return

    config = parse_config(options.train_config, finished + 1)
    trained, examples, logged = ask(app, context, "train", arrays, config, finished + 1)
    check_update(arrays, trained)
    for name, value in select_numbers(client, logged).items():
        fedjob.log(name, value)
    state = serde.recorddict_to_proto(context.state).SerializeToString()
    keep = {"state": np.frombuffer(state, np.uint8)} if state or received.keep else None
    fedjob.send(fedjob.FLModel(params=trained, metrics=metrics, meta=meta | {"num_examples": examples}, keep=keep))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pyproject", type=Path, help="named in the command, so that `fedjob submit` sends it")
    parser.add_argument("--initial", help="MODULE:FUNCTION that returns the initial model, or get_parameters")
    parser.add_argument("--no-evaluate", action="store_true", help="never call the app's evaluate function")
    for kind in ("run", "node", "train", "evaluate"):
        parser.add_argument(f"--{kind}-config", action="extend", nargs="*", metavar="KEY=VALUE")
    parser.add_argument("--unset", action="extend", nargs="+", default=[], help="settings that the ServerApp omits")
    options = parser.parse_args()
    StrictConfig.unset = tuple(options.unset)

    client = fedjob.init()
    project = (
        tomllib.loads(options.pyproject.read_text(encoding="utf-8")).get("tool", {}).get("flwr", {}).get("app", {})
    )
    if "clientapp" not in project.get("components", {}):
        raise ValueError(f"{options.pyproject} names no app; set clientapp in [tool.flwr.app.components]")
    if "serverapp" in project["components"] and options.train_config is None:
        raise ValueError("the ServerApp does not run; pass its settings with --train-config, which may be empty")
    sys.path.insert(0, str(options.pyproject.resolve().parent))
    app = pkgutil.resolve_name(project["components"]["clientapp"])
    check_support(app)
    if options.initial:
        client.offer(create_model(app, create_context(project, options, kept=None), options.initial))
    while fedjob.is_running():
        answer_task(client, app, project, options)


if __name__ == "__main__":
    main()
