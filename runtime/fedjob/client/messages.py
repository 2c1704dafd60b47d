"""Conversion between an FLModel and what travels: tensors, as weights or differences, and a header."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO, Any, BinaryIO, Protocol

from .. import __version__
from ..api.config import SiteConfig
from ..api.defects import Defect, is_accepted
from ..base.failure import Failure
from ..base.files import atomic_writer, remove_temporary
from ..errors import CodecError, LocalProtocolError, PeerFailed
from ..model import PARTS, FLModel, MetaKey, ParamsType, find_weight_source, values
from ..model.description import listed
from ..model.header import Cutback, Header, read_header
from ..model.script_dtypes import DTYPES
from ..model.task_kinds import ADDED, CONTROL, DESCRIBE, EVALUATE, FINE_TUNED, FOR_SCRIPTS, OFFER, SUBMIT, TRAIN
from ..tensors import int8, model_buffers, precision, ties
from ..tensors.dtypes import Bytes
from ..tensors.safetensors import Decoder, Encoder, Layout, difference_between, flatten, forms
from ..tensors.stochastic_rounding import StochasticRounding
from ..tensors.tree import Tree, from_encoder
from ..transport.objects.chunks import CHUNK_BYTES, whole_digest
from ..transport.objects.tensor_file import TensorFile, read_layout
from ..transport.wire import declines
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.status import Gone
from ..workflows.example_counts import MIXED
from ..workflows.steps import minus
from ..workflows.validation import mismatch
from .connection import JobOver, Take
from .filters import passed, stages
from .filters.casting import Casting
from .filters.integers import UnchangedIntegers
from .filters.stage import Update
from .link.download_cache import DownloadCache
from .outbound import kept_state, local_rule, quantization
from .outbound.withheld import NO_MODEL, NO_OPTIMIZER
from .weights import checkpoint_fit, module_buffers, unchanged

Forms = MutableMapping[str, Mapping[str, str]]
BUFFERS = "buffers"  # in `Forms`: the floating-point buffers of the received model
_RECEIVED = "received"  # in `Forms`: all tensors of the received model
_NARROWER = "narrower"  # in `Forms`: present once the script has sent 16 bits for a float32 tensor
_BASE = "base-"

Announcement = tuple[wire.Announce, list[Encoder]]
"""A message that is ready to upload: its description, and the tensors of its parts."""

log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class Result:
    """What a script has passed to `send`, with all that its encoding depends on.

    forms: of the script's tensors; encoding a result updates them. received: what the script got for the task, and
    may have changed in place since; `open_base` has the original in a job that exchanges differences.
    whole_bytes: size of the model that the params are a part of, for the report. added: tensors for the global model to
    take on. scores: the packed counts of a pooled evaluation; "" without any. has_steps_in_meta: another process has
    trained, and has reported its steps.
    """

    task: wire.Task
    model: FLModel
    forms: Forms
    config: SiteConfig
    received: FLModel = field(default_factory=FLModel)
    whole_bytes: int = 0
    added: Mapping[str, Any] | None = None
    scores: str = ""
    has_steps_in_meta: bool = False
    received_layout: Layout | None = None

    def has_changed_params(self) -> bool:
        """Return whether it has params other than those of its task."""
        if self.model.params is None or self.received_layout is None:
            return False
        return not unchanged.equals_file(self.model.params, self.received_layout, model_digest(self.task))

    def report_steps(self) -> dict[str, Any]:
        """Return what the workflow needs in the meta about the local steps. Raises as `local_rule.report` does."""
        return {} if self.has_steps_in_meta else local_rule.report(self.task, self.received, self.config)

    @property
    def is_of_training(self) -> bool:
        """Whether its task was to train."""
        return bool(self.task.key.kind == TRAIN.name)

    @property
    def is_scored_evaluation(self) -> bool:
        """Whether it is an evaluation that takes part in a pooled evaluation."""
        return bool(self.scores) and self.task.key.kind == EVALUATE.name

    @property
    def is_final_evaluation(self) -> bool:
        """Whether its task is the final evaluation."""
        return is_final_evaluation(self.task.key, self.config)

    @property
    def is_of_last_round(self) -> bool:
        """Whether its task belongs to the job's last round of training."""
        return bool(self.task.key.round == self.config.workflow["rounds"] - 1)


def is_final_evaluation(key: wire.Key, config: SiteConfig) -> bool:
    """Return whether a task asks a site that has trained to score the job's final model."""
    is_asked = config.workflow.get("options", {}).get("evaluate", False) and not config.evaluate_only
    return bool(is_asked) and key.kind == EVALUATE.name


class Source(Protocol):
    """Where the parts of a task come from: a `ServerConnection`, or a site in memory."""

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache) -> None:
        """See `ServerConnection.fetch`."""

    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""


Memory = Callable[[str, Layout], Mapping[str, Any]]
"""Returns the tensors that a part may be received into, by name."""
FindFile = Callable[[wire.Part], Path | None]
"""See `Layer.find_file`. A layer that has the model on disk also keeps the base of differences."""


def download(
    connection: Source,
    task: wire.Task,
    known: Forms,
    config: SiteConfig,
    memory: Memory = lambda *_: {},
    find_file: FindFile = lambda _: None,
) -> dict[str, Any] | None:
    """Return the trees of a task, in the forms (torch, numpy) that this script sends; None if the task is over.

    keep: the state that the script has kept, if any. control: see `local_rule.shift`.

    If the job exchanges differences, the received model is their base: it is kept in a file, not in memory.
    """
    trees, stateful = {}, local_rule.has_state(task, config)
    needs_base = _needs_base(task, config, known)
    try:
        for part in task.parts:
            fetched = _smallest_file(part, config)
            if task.key.kind == SUBMIT.name:  # the global model must not overwrite the one that the script submits
                if config.params_type == ParamsType.DIFF:
                    _download_base(connection, part, config)
                continue
            decoder = Decoder(known.get(part.name, {}), fetched.size, partial(memory, part.name), part.size)
            if path := find_file(part):
                take_file(path, decoder.write_at)
            elif part.name == "params" and needs_base:
                with _new_base(config, part.digest) as base:
                    _take_part(connection, fetched, partial(_take_both, decoder, base), config.work, Path(base.name))
            else:
                _take_part(connection, fetched, decoder.write_at, config.work)
            trees[part.name] = decoder.tree()
            if part.name == "params" and decoder.layout is not None:
                _note_received(known, decoder.layout)
    except Gone, JobOver:
        connection.done(task.key)
        return None
    control = trees.pop(CONTROL, {})
    if stateful:
        trees[CONTROL] = local_rule.shift(task, control, config)
    trees.pop("keep", None)  # the script trusts it to be its own
    if (state := kept_state.load(config.work, task.counted, is_ahead=config.overlaps)) is not None:
        trees["keep"] = state
    return trees


def store(
    connection: Source,
    task: wire.Task,
    known: Forms,
    config: SiteConfig,
    paths: Sequence[Path],
    find_file: FindFile = lambda _: None,
) -> bool:
    """Download the parts of a task into files, for another process to train on. Return False if the task is over.

    paths: one for each part. An existing file stays, as that process may be reading it.
    """
    try:
        for part, path in zip(task.parts, paths, strict=True):
            remove_temporary(path)
            with ExitStack() as stack:
                files = [] if path.exists() else [stack.enter_context(atomic_writer(path))]
                source = find_file(part)
                if source is None and part.name == "params" and _needs_base(task, config, known):
                    files.append(stack.enter_context(_new_base(config, part.digest)))
                if source is not None:
                    take_file(source, partial(_take_into, files))
                elif files:
                    _take_part(connection, _smallest_file(part, config), partial(_take_into, files), config.work)
            if part.name == "params":
                _note_received(known, read_layout(path))
    except Gone, JobOver:
        connection.done(task.key)
        return False
    return True


def keep_base_for_narrower_script(connection: Source, result: Result) -> None:
    """Keep the received model from now on if a script trains in 16 bits what it has received in 32; see `Casting`.

    Only a result shows this, so the model of the first such task is downloaded again.
    """
    task, known, config = result.task, result.forms, result.config
    has_base = config.overlaps or _needs_base(task, config, known)
    if result.received_layout is None or not _keeps_small_steps(task) or has_base:
        return
    if not checkpoint_fit.is_narrower(getattr(result.model, "params", None), result.received_layout):
        return
    if store_base(connection, task, config):  # otherwise the result comes too late anyway
        known[_NARROWER] = {}


def store_base(connection: Source, task: wire.Task, config: SiteConfig) -> bool:
    """Download the model of a task into the file for `open_base`. Return False if the task is over."""
    try:
        _download_base(connection, next(part for part in task.parts if part.name == "params"), config)
    except Gone, JobOver:
        return False
    return True


def _download_base(connection: Source, part: wire.Part, config: SiteConfig) -> None:
    with _new_base(config, part.digest) as base:
        _take_part(connection, _smallest_file(part, config), partial(_take_base, base), config.work, Path(base.name))


def _needs_base(task: wire.Task, config: SiteConfig, known: Forms) -> bool:
    compares = config.params_type == ParamsType.DIFF or config.min_sites > 1 or _NARROWER in known
    return local_rule.has_state(task, config) or (compares and task.key.kind == TRAIN.name)


def _note_received(known: Forms, layout: Layout) -> None:
    known[BUFFERS] = dict.fromkeys(model_buffers.floats(layout.expanded), "")
    known[_RECEIVED] = dict.fromkeys(layout.by_name, "")


def _smallest_file(part: wire.Part, config: SiteConfig) -> wire.Part:
    """Return the packed file of a part if it has one. Secure aggregation verifies the stored model by its digest."""
    if not part.HasField("packed") or config.masking:
        return part
    return wire.Part(name=part.name, size=part.packed.size, digest=part.packed.digest)


def _take_part(connection: Source, part: wire.Part, take: Take, folder: Path, copy: Path | None = None) -> None:
    """Pass the bytes of a part to `take`: from the message if it has them, else from the server.

    copy: see `DownloadCache`.
    """
    if part.data:
        take(0, enclosed(part))
        return
    kept = DownloadCache(folder, part, copy=copy)
    try:
        connection.fetch(part, take, kept)
    except Gone, JobOver:
        kept.discard()
        raise
    kept.finish()


def take_file(path: Path, take: Take) -> None:
    """Pass the bytes of a file to `take`, as a download does. Raises OSError."""
    with path.open("rb") as file:
        while data := file.read(CHUNK_BYTES):
            take(file.tell() - len(data), data)


def enclosed(part: wire.Part) -> bytes:
    """Return the data of a part that came within its message. Raises CodecError if it is damaged."""
    if whole_digest(part.data) != part.digest:
        raise CodecError(f"{part.name} does not match its digest {part.digest[:12]}")
    return part.data


def _take_both(decoder: Decoder, base: BinaryIO, offset: int, data: Bytes) -> None:
    decoder.write_at(offset, data)
    _take_base(base, offset, data)


def _take_into(files: Sequence[IO[bytes]], offset: int, data: Bytes) -> None:
    for file in files:
        _take_base(file, offset, data)


def _take_base(base: IO[bytes], offset: int, data: Bytes) -> None:
    base.seek(offset)
    base.write(data)


def model_digest(task: wire.Task) -> str:
    """Return the digest of a task's model, "" without one."""
    return next((part.digest for part in task.parts if part.name == "params"), "")


def task_meta(task: wire.Task) -> Mapping[str, Any]:
    """Return what the server's workflow has put in the meta of a task."""
    header = read_header(task.header) if task.header and not task.key.HasField("sender") else None
    return header.meta if isinstance(header, Header) else {}


def asks_for_dtypes(task: wire.Task) -> bool:
    """Return whether a task is the server's question about the script's dtypes."""
    return task.key.kind == OFFER.name and bool(task_meta(task).get(DTYPES))


def declined(task: wire.Task, why: Failure | str, *, is_skip: bool = False) -> wire.Announce:
    """Return the answer to a task that this site does not carry out. is_skip: by the script's choice."""
    return declines.decline(task.key, why, is_skip=is_skip)


def why_failed(error: Exception) -> Failure | str:
    """Return why a task is declined after an error in the exchange with other sites."""
    if isinstance(error, PeerFailed):
        return Failure(error.reason, error.message, error.peer)
    return str(error) or "the job has ended"


def unknown(task: wire.Task) -> wire.Announce:
    """Return the answer to a task that neither the script nor the workflow carries out here."""
    return declined(task, f"fedjob {__version__} does not know the task {task.key.kind} in this workflow")


def offer(task: wire.Task, model: Any, known: Forms, include: Sequence[str] = (), *, refusal: str = "") -> Announcement:
    """Return the offer of an initial model: the included tensors, in their own dtypes.

    A pattern that excludes no tensor is declined here, because only this site knows the excluded names: the
    tensors that the pattern was meant to hold back would travel. refusal: why no model may leave the site.
    """
    if task_meta(task).get(DESCRIBE):
        return announce(task, Header(), {"params": flatten({})})
    if refusal or model is None:
        return declined(task, refusal or NO_MODEL), []
    chosen = flatten_part("params", model, include)
    chosen = module_buffers.marked(chosen, model)
    known["params"] = forms(chosen.layout)
    names = [*chosen.layout.by_name, *chosen.left]
    for pattern in (idle := precision.unmatched_patterns(names, include)):
        log.error("%s matches none of the tensors %s", _include(include, pattern), ", ".join(names))
    if wrong := [pattern for pattern in idle if pattern.startswith("!")]:
        what = (
            f"{_include(include, wrong[0])} excludes no tensor; correct or remove it (the site's log lists the tensors)"
        )
        return declined(task, what), []
    return announce(task, Header(whole=chosen.layout.data_size + chosen.left_bytes), {"params": chosen})


def _include(patterns: Sequence[str], pattern: str) -> str:
    return f"spec.model.exchange.include[{patterns.index(pattern)}] {pattern!r}"


def flatten_part(part: str, tree: Any, include: Sequence[str] = ()) -> Encoder:
    """Flatten a part of a model. Raises CodecError, which names the part, the tensor and possible fixes."""
    if isinstance(tree, Encoder):  # flattened by the process that has trained it
        return tree
    try:
        return flatten(tree, precision.chooser(include))
    except CodecError as e:
        exclude = (
            "" if part != "params" else "; or exclude it with a pattern such as '!*mask' in spec.model.exchange.include"
        )
        raise CodecError(f"{part}: {e}{exclude}") from e


def announcement(task: wire.Task, model: FLModel, known: Forms, config: SiteConfig) -> Announcement:
    """Return the result of a task, ready to upload. Raises as `encode` does."""
    return announce(task, *encode(Result(task, model, known, config)))


def encode(result: Result) -> tuple[Header, dict[str, Encoder]]:
    """Return the header and the tensors of a result, and save the state that goes with it.

    Raises TypeError, ValueError or CodecError if it cannot be sent.
    """
    task = result.task
    model = result.model
    known = result.forms
    config = result.config
    evaluating = not FOR_SCRIPTS[task.key.kind].returns
    _check_content(model, evaluating=evaluating)
    given = result.received
    report = result.report_steps()
    if model.keep is not None:
        kept_state.save(config.work, task.key, model.keep)
    parts = {} if evaluating else _parts_of(task, model, known, config)
    kind, digest = ParamsType(model.params_type or ParamsType.FULL), model_digest(task)
    clipped: tuple[Cutback, ...] = ()
    whole = result.whole_bytes
    if "params" in parts:
        whole = max(whole, parts["params"].layout.data_size + parts["params"].left_bytes)
        params = cast_params(result, parts["params"])
        parts["params"], kind, clipped = _encode_params(task, params, kind, known, config, given)
    if result.added:
        parts[ADDED] = flatten_part(ADDED, result.added)
        report |= {ADDED: listed(list(result.added))}
    if evaluating and (config.evaluate_only or config.job_only_evaluates) and result.has_changed_params():
        report |= {FINE_TUNED: True}
    tested = _count_tested(model.meta or {})
    header = Header(
        num_examples=tested if evaluating else model.num_examples,
        metrics=values.scores(model.metrics),
        meta=sendable_meta(model, config) | report,
        params_type=ParamsType.FULL if evaluating else kind,
        base=digest,
        whole=whole,
        clipped=clipped,
        weight_source=_name_weight_source(result),
    )
    if config.noise and parts:  # no tensor may leave without noise, which only the layer for it adds
        raise LocalProtocolError(NO_OPTIMIZER)
    return header, parts


def _check_content(model: object, *, evaluating: bool) -> None:
    """Raise TypeError or ValueError unless the argument of `send` can answer its task."""
    if not isinstance(model, FLModel):
        raise TypeError(f"send(model): expected an FLModel, got {type(model).__name__}")
    if model.metrics is None and evaluating:
        raise ValueError("send(model): an evaluation needs metrics")
    if model.metrics is None and model.params is None:
        raise ValueError("send(model): neither params nor metrics are set")


def _name_weight_source(result: Result) -> str:
    """Return what an update's weight counts, for the server to compare; "" if the job accepts any weight here."""
    config = result.config
    if not result.is_of_training or is_accepted(config.accept, Defect(MIXED, "", config.site)):
        return ""
    return find_weight_source(result.model)


def _count_tested(meta: Mapping[str, Any]) -> float:
    """Return the examples of an evaluation, for which steps of training cannot stand in."""
    examples = values.examples(meta, (MetaKey.NUM_EXAMPLES,))
    if not examples and MetaKey.NUM_EVALUATED in meta:
        return 1.0  # a site that only evaluates has no training examples
    return examples


def sendable_meta(model: FLModel, config: SiteConfig) -> dict[str, Any]:
    """Return the meta of a result as it travels. Raises TypeError or ValueError."""
    # FedAvg reads none of the script's other entries.
    notes = values.sendable_notes if config.workflow["type"] == "FedAvg" else values.notes
    return dict(notes(model.meta))


def cast_params(result: Result, params: Encoder) -> Encoder:
    """Return a result's params in the dtypes of the received model, as far as that loses nothing."""
    if result.received_layout is None or not difference_between(result.received_layout, params.layout):
        return params
    config = result.config
    base = open_base(config, model_digest(result.task)) if _needs_base(result.task, config, result.forms) else None
    kind = ParamsType(result.model.params_type or ParamsType.FULL)
    return passed(params, kind, base, [Casting(result.received_layout, config.wire_dtype)])[0]


def _encode_params(
    task: wire.Task, params: Encoder, kind: ParamsType, known: Forms, config: SiteConfig, given: FLModel
) -> tuple[Encoder, ParamsType, tuple[Cutback, ...]]:
    """Return the params as they are uploaded, their kind, and what the filters have clipped."""
    _check_names(params, known, config)
    buffers = frozenset(known[BUFFERS]) if BUFFERS in known else model_buffers.floats(params.layout)
    tied = ties.marked(params.layout)
    params, update = _leaving(task, params, kind, config, buffers)
    if local_rule.has_state(task, config):
        _move_state(task, given, params, update.kind, config)
    if task.takes_packed and not config.masking:  # masks cover every name, as they must cancel between all sites
        params = ties.packed_encoder(params, tied)
    return params, update.kind, update.clipped


def _parts_of(task: wire.Task, model: FLModel, known: Forms, config: SiteConfig) -> dict[str, Encoder]:
    """Return the tensors of a result by part, and note their forms. Raises CodecError."""
    names = ("params",) if task.key.kind == SUBMIT.name else PARTS
    parts = flatten_parts(model, names, config)
    for name, part in parts.items():
        known[name] = forms(part.layout)
    return parts


def flatten_parts(model: FLModel, names: Sequence[str], config: SiteConfig) -> dict[str, Encoder]:
    """Return the tensors of those of the named parts that a model has. Raises CodecError."""
    parts = {}
    for name in names:
        tree = getattr(model, name)
        if tree is not None:
            include = config.include if name == "params" else ()
            parts[name] = flatten_part(name, tree, include)
    return parts


def _check_names(params: Encoder, known: Forms, config: SiteConfig) -> None:
    """Raise LocalProtocolError for a name that the receiver would quote in its refusal, if the site withholds texts."""
    if config.traits.runs_user_code and not config.withhold_metrics:
        return  # its workflow may expect other tensors, and metrics have names of the script too
    if config.withhold_words and _RECEIVED in known and (new := params.layout.by_name.keys() - known[_RECEIVED]):
        raise LocalProtocolError(f"params have tensors that the received model lacks: {listed(sorted(new))}")


def _leaving(
    task: wire.Task, params: Encoder, kind: ParamsType, config: SiteConfig, buffers: frozenset[str]
) -> tuple[Encoder, Update]:
    """Return the script's params as they leave the site; see `filters.passed`. Raises LocalProtocolError."""
    received = open_base(config, model_digest(task)) if config.params_type == ParamsType.DIFF else None
    if config.min_sites > 1 and task.key.kind == TRAIN.name:
        params, _ = passed(params, kind, open_base(config, model_digest(task)), [UnchangedIntegers()])
    if received and quantization.applies(task, config):
        sent, update = quantization.quantized(task, params, kind, received, config, buffers)
    else:
        stochastic = _choose_rounding(task, config)
        way = stages(config.filters, config.wire_dtype, differs=received is not None, stochastic=stochastic)
        sent, update = passed(params, kind, received, way, buffers)
    # Under masks or filters, not even a tensor's name may be new.
    checked = kind == ParamsType.FULL or config.masking or config.filters
    if received and checked and (unlike := mismatch(received.layout, sent.layout, update.kind)):
        raise LocalProtocolError(f"params differ from the received model in names, shapes or dtypes: {unlike}")
    return sent, update


def _choose_rounding(task: wire.Task, config: SiteConfig) -> StochasticRounding | None:
    """Return how this site rounds the weights that it has trained for a task; None for to nearest."""
    if not _keeps_small_steps(task):
        return None
    return StochasticRounding(config.workflow.get("seed", 0), task.key.round, config.site)


def _keeps_small_steps(task: wire.Task) -> bool:
    return bool(task.rounds_stochastically and task.key.kind == TRAIN.name)


def _move_state(task: wire.Task, given: FLModel, sent: Encoder, kind: ParamsType, config: SiteConfig) -> None:
    """Save the workflow's next state at this site, unless the server will refuse the update for its tensors."""
    base, update = open_base(config, model_digest(task)), from_encoder(sent)
    if not mismatch(base.layout, sent.layout, kind):
        change = int8.unpacked(update, base.layout) if kind == ParamsType.DIFF else minus(update, base)
        local_rule.save_state(task, given.correction, change, config)


def announce(task: wire.Task, header: Header, parts: Mapping[str, Encoder]) -> Announcement:
    """Return the message that answers a task with a header and tensors."""
    sizes = [wire.Part(name=name, size=encoder.layout.size) for name, encoder in parts.items()]
    return wire.Announce(key=task.key, parts=sizes, header=header.to_json()), list(parts.values())


def base_path(config: SiteConfig, digest: str) -> Path:
    """Return the file of the received model with this digest."""
    return config.work / f"{_BASE}{digest[:32]}.safetensors"


@contextmanager
def _new_base(config: SiteConfig, digest: str) -> Iterator[BinaryIO]:
    """Open a file for the received model and delete older ones. Once complete, it is named by its digest."""
    path = base_path(config, digest)
    temporary = path.with_suffix(".part")
    with kept_state.explain_errors():
        config.work.mkdir(parents=True, exist_ok=True)
        for old in config.work.glob(f"{_BASE}*"):
            old.unlink()
        with temporary.open("wb") as file:
            yield file
        temporary.rename(path)


def open_base(config: SiteConfig, digest: str) -> Tree:
    """Return the task's model as received, from its file. Raises LocalProtocolError if it was not received."""
    path = base_path(config, digest)
    try:
        layout = read_layout(path)
    except FileNotFoundError:
        raise LocalProtocolError(
            "the model of this round was not received: call fedjob.receive() before fedjob.send() in each round, "
            "because updates are sent as the difference from it (spec.model.exchange.params: Diff)"
        ) from None
    return ties.expanded(TensorFile(path, layout, digest, b""))
