"""The client that stays connected, and has the script started for each of its tasks."""

from __future__ import annotations

import contextlib
import logging
import secrets
import shutil
import time
from dataclasses import replace
from pathlib import Path
from typing import Any, override

from blake3 import blake3

from ..api.config import Ranks, SiteConfig, read_site, script_work
from ..api.endings import FAILED_AFTER_RESULT
from ..base.text.formatting import round_text
from ..client import messages
from ..client.assembly import Stack, assemble_exchange_observers, assemble_layers
from ..client.client import Client
from ..client.layer import Offer
from ..client.link.uplink import Uplink
from ..client.messages import Announcement, Memory, Result
from ..client.outbound import kept_state
from ..client.ranks.first_rank import FirstRank
from ..client.ranks.task_folder import Answer, TaskFolder
from ..client.weights.module_watch import ModuleWatch
from ..errors import FedJobError, ReceiveTimeout
from ..model import PARTS, FLModel, MetaKey
from ..model.header import Header, read_header, read_unsent_header
from ..model.inputs import Inputs, read_inputs
from ..model.receipt import Receipt
from ..model.script_dtypes import DTYPES, UNMATCHED
from ..model.task_kinds import ADDED, DESCRIBE
from ..tensors.safetensors import flatten
from ..transport.objects.tensor_file import read_values
from ..transport.wire import wire_pb2 as wire
from .runners import Ending, Runner

log = logging.getLogger("fedjob")
_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 0.01, 0.25
_LATENCY_SECONDS = 60.0  # for which NFS may hide the answer of a script that has succeeded
_FAILED = 1
_NO_LONGER_ASKED = "the server has stopped waiting for the model of this site"


class NoAnswerError(FedJobError):
    """The script has failed, or ended without answering its task. farewell: what its client has said, if anything."""

    def __init__(self, ending: Ending, farewell: wire.Farewell | None) -> None:
        super().__init__(ending.problem or f"the script exited with code {ending.exit_code}")
        self.ending = ending
        self.farewell = farewell


class ResidentClient(Client):
    """A client whose tasks a `Runner` carries out. Call `take_part`."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        super().__init__()

    def take_part(self) -> None:
        """Answer tasks until the job is complete. Raises NoAnswerError, and what `receive` and `send` raise."""
        while self.receive() is not None:
            task = self._require_task()
            answer = self._rank.run_script(task)
            if answer is None:
                continue
            receipt = self._send_answer(answer)
            if not receipt.accepted:
                kept_state.drop(script_work(self.config.work), task.key)
            self._rank.forget_script()

    def _send_answer(self, answer: Answer) -> Receipt:
        if answer.announce.declined:
            return self._session.skip(answer.announce.declined, is_chosen=answer.announce.skipped)
        header = read_unsent_header(answer.announce.header)
        if not isinstance(header, Header):
            return self._session.skip(header.message, is_chosen=False)
        self._described.description = header.description
        self._described.weight_source = header.weight_source
        self._rank.inputs = read_inputs(header.inputs)
        self.scores.replace(header.scores)
        added = read_values(answer.paths[ADDED]) if ADDED in answer.paths else None
        return self.send(_build_model(header, answer), header.whole, added)

    @override
    def _read_settings(self, config_file: str | None, rank: int | str | None) -> tuple[SiteConfig, Ranks]:
        return read_site(config_file), Ranks()

    @override
    def _become_first_rank(self, uplink: Uplink) -> Stack:
        """Assemble the job's layers. The checks of a script's model run in the script's process instead."""
        session = self._session
        stack = assemble_layers(self.config, uplink, self.warn, self.report_defect, lambda: None)
        self._described = _ScriptsModule(self.config, self.warn, self.report_defect)
        session.observers += assemble_exchange_observers(self.config, stack, self._described, self.report_defect)
        self._rank = _ResidentRank(self.config, stack, session.observers, session.offer, session.forms, self._described)
        self._rank.runner = self._runner
        session.rank = self._rank
        for layer in stack.layers:
            layer.start()
        return stack

    @override
    def _write_farewell(self, failure: BaseException | None) -> wire.Farewell:
        if isinstance(failure, NoAnswerError) and failure.farewell is not None:
            return failure.farewell
        return super()._write_farewell(failure)


def _build_model(header: Header, answer: Answer) -> FLModel:
    """Return what the script has sent. Its tensors stay in their files, with the layout that the script gave them."""
    params, optimizer_params = (answer.parts.get(name) for name in PARTS)
    model = FLModel(
        params_type=header.params_type if params is not None else None,
        params=params,
        optimizer_params=optimizer_params,
        metrics=header.metrics,
        meta=dict(header.meta),
    )
    if model.num_examples != header.num_examples and params is not None:  # the script's was no JSON value
        return replace(model, meta={**header.meta, MetaKey.NUM_EXAMPLES: header.num_examples})
    return model


class _ScriptsModule(ModuleWatch):
    """Stands for the module in the script's process.

    description: of that module, from its latest answer. weight_source: from that answer; see `Header`.
    """

    description = ""
    weight_source = ""

    @override
    def described(self, task: wire.Task, announce: wire.Announce, offered: Any = None) -> wire.Announce:
        if isinstance(header := read_header(announce.header), Header):
            if header.weight_source:  # only the script's own client knows it
                header = replace(header, weight_source=self.weight_source)
            announce.header = header.described(self.description).to_json()
        return announce


class _ResidentRank(FirstRank):
    """Downloads each task into a folder instead of memory, and waits for the script's answer there."""

    runner: Runner
    inputs = Inputs()  # of the script's latest answer
    _folder: TaskFolder | None = None

    @override
    def download(self, task: wire.Task, memory: Memory) -> dict[str, Any] | None:
        paths = self._find_folder(task).name_parts(task)
        is_open = messages.store(self._top, task, self._forms, self._config, paths, self._top.find_file)
        return {} if is_open else None

    @override
    def send(self, result: Result) -> tuple[Receipt, Result | None]:
        return super().send(replace(result, has_steps_in_meta=True))

    @override
    def _find_inputs(self, result: Result) -> Inputs:
        return self.inputs

    @override
    def _encode_offer(self, task: wire.Task) -> Announcement:
        offer = Offer(model=True)  # any model will do to ask the layers
        for layer in self._layers:
            offer = layer.restrict_offer(offer)
        only_describes = bool(messages.task_meta(task).get(DESCRIBE))
        needs_script = offer.may_describe if only_describes else offer.model is not None and not offer.refusal
        if not needs_script:
            return super()._encode_offer(task)

        self._find_folder(task)
        answer = self.run_script(task)
        self.forget_script()  # the answer's files are open
        if answer is None or answer.announce.declined:
            return messages.declined(task, answer.announce.declined if answer else _NO_LONGER_ASKED), []
        header = read_header(answer.announce.header)
        if not isinstance(header, Header):
            return messages.declined(task, header.message), []
        parts = {"params": flatten({})} if only_describes else answer.parts
        meta = {key: header.meta.get(key) for key in (DTYPES, UNMATCHED)} if messages.asks_for_dtypes(task) else {}
        return messages.announce(task, Header(meta=meta, whole=header.whole, description=header.description), parts)

    def run_script(self, task: wire.Task) -> Answer | None:
        """Return the script's answer to the task in the current folder; None if the task is over before that.

        Raises NoAnswerError, and what `next_task` raises.
        """
        assert self._folder is not None
        self._folder.write_task(task)
        self.runner.start(self._folder.path.name)
        log.info("%s: waiting for the script", round_text(task.key.round, task.key.kind))
        try:
            answer = self._await_answer(task, self._folder)
        except Exception:
            self.forget_script()
            raise
        if answer is None:
            log.warning("%s has closed; cancelling the script", round_text(task.key.round, task.key.kind))
            self.forget_script()
        return answer

    def forget_script(self) -> None:
        """End the script if it runs, and delete the folder of its task."""
        self.runner.stop()
        if self._folder is not None:
            shutil.rmtree(self._folder.path, ignore_errors=True)
        self._folder = None

    def _await_answer(self, task: wire.Task, folder: TaskFolder) -> Answer | None:
        pause = _FIRST_PAUSE_SECONDS
        ended_at = None
        while self._is_current(task):
            ending = self.runner.poll()
            for event in folder.take_events():
                self.send_event(event)
            if ending is not None:
                if (answer := folder.read_answer()) is not None:
                    _check_exit(ending)
                    return answer
                ended_at = ended_at or time.monotonic()
                farewell = folder.read_farewell()
                may_be_hidden = ending.exit_code == 0 and farewell is None and folder.has_begun()
                if not may_be_hidden or time.monotonic() - ended_at > _LATENCY_SECONDS:
                    raise NoAnswerError(ending, farewell)
            time.sleep(pause)
            pause = min(pause * 1.2, _LONGEST_PAUSE_SECONDS)
        return None

    def _is_current(self, task: wire.Task) -> bool:
        try:
            current = self._top.next_task(0)
        except ReceiveTimeout:
            return False
        return current is not None and current.key == task.key

    def _find_folder(self, task: wire.Task) -> TaskFolder:
        """Return the folder of a task: that of an earlier process, whose batch job may still run, or else a new one."""
        inputs = blake3(task.SerializeToString(deterministic=True)).hexdigest(length=8)
        prefix = f"{task.key.kind.lower()}-{task.key.round}-{inputs}-"
        self.runner.tasks.mkdir(parents=True, exist_ok=True)
        found: Path | None = None
        for path in self.runner.tasks.iterdir():
            if found is None and path.name.startswith(prefix):
                found = path
            else:
                shutil.rmtree(path, ignore_errors=True)
        # A random part, so that a cancelled script cannot answer in the place of its successor.
        path = found or self.runner.tasks / f"{prefix}{secrets.token_hex(4)}"
        with contextlib.suppress(FileExistsError):
            path.mkdir()
        self._folder = TaskFolder(path)
        return self._folder


def _check_exit(ending: Ending) -> None:
    """Raise NoAnswerError if a script has answered and then failed, as one does whose loop counts its own rounds."""
    if ending.exit_code is None:
        log.warning("the script was ended after it had answered its task (%s); the answer counts", ending.problem)
    elif ending.exit_code:
        raise NoAnswerError(Ending(ending.exit_code, FAILED_AFTER_RESULT), None)


def choose_exit_code(error: NoAnswerError) -> int:
    """Return the exit code of the resident client: the script's, to which the job's failure rules apply."""
    return _FAILED if error.ending.exit_code is None else error.ending.exit_code
