"""Rank 0 of a site, which exchanges tasks and results with the server through the job's layers."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, override

from ...algorithms import algorithm_for, name_at_sites
from ...api.config import SiteConfig
from ...base.environment import CODE_FOLDER
from ...base.sibling_files import read_from
from ...errors import FedJobError, LocalProtocolError
from ...model import FLModel
from ...model.header import Header
from ...model.inputs import Inputs
from ...model.receipt import Receipt
from ...model.script_dtypes import DTYPES, UNMATCHED, abbreviate
from ...model.task_kinds import KEEPS_TENSORS, TaskKind, for_script
from ...tensors.precision import unmatched_patterns
from ...tensors.safetensors import flatten
from ...transport.wire import wire_pb2 as wire
from .. import messages
from ..inputs.finder import InputFinder, add_to_header
from ..layer import Offer
from ..messages import Announcement, Forms, Memory, Result
from ..observer import Observer
from ..outbound import kept_state
from ..scores import apply_min_count
from ..weights import checkpoint_fit
from ..weights.initial_offer import InitialOffer
from ..weights.memory import Snapshot
from ..weights.module_watch import ModuleWatch
from .rank import Rank

if TYPE_CHECKING:
    from ...workflows.peers import Handler
    from ..assembly import Stack


class FirstRank(Rank):
    """The `Rank` that has the site's connection. The arguments other than the stack are those of its `Session`."""

    def __init__(
        self,
        config: SiteConfig,
        stack: Stack,
        observers: Sequence[Observer],
        offer: InitialOffer,
        forms: Forms,
        module_watch: ModuleWatch,
    ) -> None:
        self._config = config
        self._layers = stack.layers
        self._top = stack.layers[-1]
        self._gate = stack.gate
        self.keyring = stack.keyring
        self._observers = observers
        self._offer = offer
        self._forms = forms
        self._module_watch = module_watch
        self._input_finder = InputFinder(module_watch)
        self._has_started = False
        self._has_defect = False
        self._kinds: Mapping[str, TaskKind] = {}  # of the tasks that the script may get in this workflow

    # --------------------------------------------------------------------------------------------------------- tasks

    @override
    def next_task(self, current: wire.Task | None, timeout: float | None) -> wire.Task | None:
        if not self._has_started:
            self._start_workflow()
        task = self._wait_for_script_task(current, timeout)
        if self._offer.model is not None:
            self._module_watch.note_offer(self._offer.model)
        return task

    def _start_workflow(self) -> None:
        self._has_started = True
        config = self._config
        workflow = {**config.workflow, "type": name_at_sites(config.workflow["type"])}
        read = config.workflow_siblings.get if config.workflow_siblings else read_from(Path(CODE_FOLDER))
        algorithm = algorithm_for(workflow, config.workflow_code, read)
        self._kinds = for_script(algorithm.task_kinds)
        for layer in self._layers:
            layer.start_workflow(algorithm)

    def _wait_for_script_task(self, current: wire.Task | None, timeout: float | None) -> wire.Task | None:
        """Answer the tasks that need no script, until one does or the job is complete."""
        while (task := self._wait_for_task(current, timeout)) is not None:
            kind = self._kinds.get(task.key.kind)
            if kind is None:
                self._answer(task, (messages.unknown(task), []))
            elif messages.asks_for_dtypes(task) and self._offer.model is None and self._offer.awaits_target:
                return task
            elif kind.once:  # the request for an initial model
                self._answer(task, self._encode_offer(task))
            elif (prepared := self._prepare_task(task)) is not None:
                return prepared
        return None

    def _wait_for_task(self, current: wire.Task | None, timeout: float | None) -> wire.Task | None:
        wait = partial(self._top.next_task, timeout)
        if current is None or self.is_over(current):
            for observer in self._observers:
                observer.on_idle(wait)
        return wait()

    def _answer(self, task: wire.Task, answer: Announcement) -> None:
        self._top.submit(*answer)
        self._top.done(task.key)

    def _encode_offer(self, task: wire.Task) -> Announcement:
        offer = Offer(self._offer.model)
        for layer in self._layers:
            offer = layer.restrict_offer(offer)
        self._offer.model = offer.model  # a model that a layer withholds is not offered again

        if messages.asks_for_dtypes(task) and offer.may_describe:
            return self._encode_dtypes(task)
        announce, parts = messages.offer(task, offer.model, self._forms, self._config.include, refusal=offer.refusal)
        if offer.may_describe:
            announce = self._module_watch.described(task, announce, offer.model)
        return announce, parts

    def _encode_dtypes(self, task: wire.Task) -> Announcement:
        watch = self._module_watch
        module = self._offer.target if watch.module is None else watch.module
        dtypes = checkpoint_fit.list_dtypes(module, self._offer.model)
        listed = abbreviate({name: dtype for name, dtype in dtypes.items() if watch.chosen(name)})
        meta = {DTYPES: listed, UNMATCHED: unmatched_patterns(list(dtypes), self._config.include)}
        return messages.announce(task, Header(meta=meta), {"params": flatten({})})

    def _prepare_task(self, task: wire.Task) -> wire.Task | None:
        for observer in self._observers:
            observer.on_arrival(task)
        if self._is_held_back():  # a layer may answer the task without the script
            self._await_failure()
            return None
        for layer in self._layers:
            prepared = layer.prepare_task(task)
            if prepared is None:
                return None
            task = prepared
        return task

    @override
    def download(self, task: wire.Task, memory: Memory) -> dict[str, Any] | None:
        return messages.download(self._top, task, self._forms, self._config, memory, self._top.find_file)

    @override
    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        for layer in self._layers:
            layer.begin_task(task, model)

    @override
    def take_snapshot(self, model: FLModel) -> Snapshot:
        return Snapshot(model)

    @override
    def is_over(self, task: wire.Task) -> bool:
        return self._top.is_over(task.key)

    # ------------------------------------------------------------------------------------------------------- results

    @override
    def send(self, result: Result) -> tuple[Receipt, Result | None]:
        task = self._top.confirm_task(result.task)
        if isinstance(task, wire.Verdict):
            return _receipt_of(task), None
        result = self._complete(replace(result, task=task))
        result = self._round_if_wider(result)
        if isinstance(result.model, FLModel):  # encoding rejects anything else
            for observer in self._observers:
                observer.on_encode(result)
        if self._is_held_back():  # encoding would store a noised update, which a resumed job would send
            return self._await_failure(), result
        messages.keep_base_for_narrower_script(self._top, result)
        try:
            announce, parts = self._encode_result(result)
        except LocalProtocolError:
            if not self._is_held_back():
                raise
            return self._await_failure(), result  # an error would end the script before its defect is known
        announce.header = add_to_header(announce.header, self._find_inputs(result))
        if result.scores and not result.task.key.HasField("sender"):  # only the server pools scores
            fields = json.loads(announce.header) | {"scores": self._protect_scores(result)}
            announce.header = json.dumps(fields, ensure_ascii=False)
        for observer in self._observers:
            observer.on_send(result, parts)
        if self._is_held_back():  # another thread may have reported a defect meanwhile
            return self._await_failure(), result

        verdict = self._top.submit(announce, parts)
        if result.model.keep is not None and not verdict.accepted:
            kept_state.drop(self._config.work, result.task.key)
        return _receipt_of(verdict), result

    def _is_held_back(self) -> bool:
        """Return whether a defect keeps results here. If the script starts for each task, the resident client does."""
        return self._has_defect and self.has_further_tasks

    def _await_failure(self) -> Receipt:
        """Raise JobFailed once the server has the report of the defect, unless the job is complete by then."""
        self._top.wait_for(lambda _: None)
        return Receipt(False, "PastRound", "the job has completed without this result")

    def _complete(self, result: Result) -> Result:
        """Return a result under the names of the global model, and with empty metrics if it needs none."""
        watch = self._module_watch
        model = watch.outgoing(result.model)
        if isinstance(model, FLModel) and result.received_layout is not None:
            params = checkpoint_fit.match_ties(model.params, result.received_layout.by_name, watch.module, watch.chosen)
            model = model if params is model.params else replace(model, params=params)
        if isinstance(model, FLModel) and model.metrics is None:
            # A loop without metrics answers the final evaluation like any other task.
            gives_no_score = result.is_final_evaluation and model.params is not None
            if result.is_scored_evaluation or gives_no_score:
                model = replace(model, metrics={})
        if isinstance(model, FLModel) and watch.keeps_tensors(model):
            model = replace(model, meta={**(model.meta or {}), KEEPS_TENSORS: True})
        return replace(result, model=model)

    def _round_if_wider(self, result: Result) -> Result:
        """Let float32 weights travel as with `exchange.dtype`, if the job has not adopted the script's dtypes."""
        config, layout = result.config, result.received_layout
        if layout is None or not result.is_of_training or config.traits.runs_user_code:
            return result
        dtype = checkpoint_fit.find_narrower_dtype(getattr(result.model, "params", None), layout, config.wire_dtype)
        if not dtype:
            return result
        return replace(result, config=config.model_copy(update={"wire_dtype": dtype}))

    def _encode_result(self, result: Result) -> Announcement:
        for layer in reversed(self._layers):
            result = layer.prepare_result(result)
            if (encoded := layer.encode_result(result)) is not None:
                return encoded
        announce, parts = messages.announce(result.task, *messages.encode(result))
        return self._module_watch.described(result.task, announce), parts

    def _find_inputs(self, result: Result) -> Inputs:
        return self._input_finder.find(result)

    def _protect_scores(self, result: Result) -> str:
        scores = apply_min_count(result.scores, self._config.min_count)
        for layer in reversed(self._layers):
            scores = layer.protect_scores(result.task, scores)
        return scores

    @override
    def skip(self, task: wire.Task, reason: str, *, is_chosen: bool) -> Receipt:
        confirmed = self._top.confirm_task(task)
        if isinstance(confirmed, wire.Verdict):
            return _receipt_of(confirmed)
        return _receipt_of(self._top.submit(messages.declined(confirmed, reason, is_skip=is_chosen), ()))

    @override
    def finish_task(self, task: wire.Task) -> None:
        for layer in self._layers:
            layer.end_task(task)
        self._top.done(task.key)

    @override
    def stay_if_needed(self, result: Result) -> None:
        """A script that counts its rounds may exit as soon as `send` returns."""
        if any(layer.is_needed_after(result) for layer in self._layers):
            with contextlib.suppress(FedJobError):  # the script's next call raises it
                # The next task, or the end of the job, shows that the round is over. The script still gets that task.
                self._wait_for_task(None, None)

    # ---------------------------------------------------------------------------------------------- beside the tasks

    @override
    def log(self, name: str, value: float, step: int | None) -> None:
        for observer in self._observers:
            observer.on_log(name, value)
        logged = wire.Value(
            key=name, value=value, round=self._top.counters.round, step=-1 if step is None else step, time=time.time()
        )
        self.send_event(wire.Upward(value=logged))

    @override
    def send_event(self, event: wire.Upward) -> None:
        self._has_defect |= event.log.HasField("defect")
        self._top.send_event(event)

    @override
    def serve(self, kind: str, handler: Handler, if_gone: Mapping[str, str]) -> None:
        from ..peers.site_peers import SitePeers

        assert self._gate is not None  # no workflow with such handlers starts its script for each task
        SitePeers(self._gate, self._config).serve(kind, handler, if_gone=if_gone)

    @override
    def leave(self, farewell: wire.Farewell) -> None:
        self._top.close(farewell)


def _receipt_of(verdict: wire.Verdict) -> Receipt:
    return Receipt(verdict.accepted, verdict.reason, verdict.message)
