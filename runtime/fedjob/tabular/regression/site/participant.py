"""A site's answers in a regression. Its own copy of the job, not the server, bounds them."""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from ....api.config import SiteConfig
from ....api.limits import REGRESSION_PARAMETERS
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....client.outbound.withheld import NOT_ALLOWED
from ....client.peers.keyring import Keyring
from ....errors import LocalProtocolError
from ....privacy.secure_aggregation import secure_sum
from ....privacy.secure_aggregation.roster import read
from ....privacy.secure_aggregation.site.secure_sum import NewKey, SumMasker
from ....tensors.tree import Block, Tree
from ....workflows.encodings import bytes_in, opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER, ANSWERED, NEW_KEY, REQUEST, digest_of
from ...answering import answer_requests, decline_requests, refuse
from .. import fixed_point
from ..sums import Derivatives
from ..tasks import ENROL, TASK_KINDS, Request
from .design import CALL, Design, read_design

if TYPE_CHECKING:
    from ....client.client import Client

_REPEATS: Final = 3  # times the requests that a fit may need: it begins again when a site is lost
log = logging.getLogger("fedjob")


def take_part(client: Client, table: Any) -> None:
    """See `fedjob.fit_regression`."""
    config = client.config
    if (kind := config.workflow["type"]) != "Regression":
        raise LocalProtocolError(f"{CALL}spec.workflow.type is {kind}, expected Regression")
    options = RegressionOptions.model_validate(config.workflow["options"])
    try:
        participant = Participant(config, client.keyring, read_design(table, options), options)
    except ValueError as e:
        log.error("%s", e)
        decline_requests(client, TASK_KINDS, str(e))
        raise
    answer_requests(client, TASK_KINDS, lambda task, _: participant.answer(task))


class Participant:
    """Answers tasks, from any thread."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, design: Design, options: RegressionOptions) -> None:
        self._config = config
        self._design = design
        self._options = options
        self._masker = SumMasker(config, keyring, len(config.sites)) if keyring else None
        self._lock = threading.Lock()  # a cancelled task may still be at work
        self._asked: set[str] = set()

    def answer(self, task: Message) -> Message:
        """Return the result of a task. Raises PeerFailed if the job does not allow it, ValueError if it is damaged."""
        data = bytes_in(task.parts[REQUEST])
        request, digest = read(Request, data), digest_of(data)
        with self._lock:
            self._asked.add(digest)
            if why := self._find_objection(task, request):
                refuse(self._config, NOT_ALLOWED, f"the server asks for {why}")
            if task.kind == ENROL.name:
                return self._enrol(task, digest)
            try:
                part = self._add_up(task, request, digest)
            except NewKey:
                return Message(task.kind, task.round, meta={ANSWERED: NEW_KEY})
        return Message(task.kind, task.round, {ANSWER: part}, meta={ANSWERED: digest})

    def _find_objection(self, task: Message, request: Request) -> str:
        """Return what a request asks for beyond the job, or ""."""
        options = self._options
        if task.round != 0 or not 0 <= request.iteration <= options.max_iterations:
            return "more iterations than spec.workflow.options.maxIterations"
        if len(self._asked) > _REPEATS * (1 + options.max_iterations):
            return f"more than {_REPEATS} times the sums that the job needs"
        if request.own_effects and not options.site_effects:
            return "the sums of single sites, although the job has no spec.workflow.options.siteEffects"
        parameters = options.shared_parameters + len(request.own_effects)
        lengths = (options.shared_parameters - 1, parameters) if request.iteration else (0, 0)
        if (len(request.centres), len(request.coefficients)) != lengths or parameters > REGRESSION_PARAMETERS.value:
            return "another model than that of spec.workflow.options"
        return ""

    def _enrol(self, task: Message, digest: str) -> Message:
        introduction = self._masker.introduction() if self._masker else ""
        examples = 1 if self._masker else len(self._design.outcome)
        parts = {ANSWER: opaque(introduction.encode())}
        return Message(task.kind, task.round, parts, num_examples=examples, meta={ANSWERED: digest})

    def _add_up(self, task: Message, request: Request, digest: str) -> Tree:
        design = self._design
        sums = self._differentiate(request) if request.iteration else design.add_up()
        integers = np.concatenate([np.frombuffer(design.digest, np.int64, 1), fixed_point.encode(sums.flatten())])
        if self._masker is None:
            return secure_sum.part_of(integers)
        return self._masker.masked(task, f"iteration {request.iteration}", digest, integers, design.digest.hex())

    def _differentiate(self, request: Request) -> Derivatives:
        """Return the sums for all coefficients. The column of this site's effect equals that of the intercept."""
        shared = self._options.shared_parameters
        selection: Block = np.eye(len(request.coefficients), shared)
        if self._config.site in request.own_effects:
            selection[shared + request.own_effects.index(self._config.site), 0] = 1
        own = self._design.differentiate(self._options, np.array(request.centres), request.coefficients @ selection)
        return Derivatives(own.deviance, selection @ own.score, selection @ own.information @ selection.T)
