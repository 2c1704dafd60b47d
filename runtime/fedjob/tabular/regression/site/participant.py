"""A site's answers in a regression. Its own copy of the job, not the server, bounds them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np
from typing_extensions import override

from ....api.config import SiteConfig
from ....api.limits import REGRESSION_PARAMETERS
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....client.peers.keyring import Keyring
from ....errors import LocalProtocolError
from ....tensors.tree import Block
from ....workflows.encodings import opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER
from ...sums import digits
from ...sums.member import Member, serve
from ...sums.tasks import ENROL, TASK_KINDS
from ..sums import Derivatives
from ..tasks import Request
from .design import CALL, Design, read_design

if TYPE_CHECKING:
    from ....client.client import Client


def take_part(client: Client, table: Any) -> None:
    """See `fedjob.fit_regression`."""
    config = client.config
    if (kind := config.workflow["type"]) != "Regression":
        raise LocalProtocolError(f"{CALL}spec.workflow.type is {kind}, expected Regression")
    options = RegressionOptions.model_validate(config.workflow["options"])
    serve(client, TASK_KINDS, lambda: Participant(config, client.keyring, read_design(table, options), options))


class Participant(Member[Request]):
    """Answers the requests of a regression."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, design: Design, options: RegressionOptions) -> None:
        super().__init__(config, keyring, Request, design.digest, 1 + options.max_iterations)
        self._design = design
        self._options = options

    @override
    def respond(self, task: Message, request: Request) -> Message:
        if task.kind == ENROL.name:
            return self.report_present(task, {ANSWER: opaque(self.introduce().encode())}, len(self._design.outcome))
        sums = self._differentiate(request) if request.iteration else self._design.add_up()
        return self.report_sums(task, f"iteration {request.iteration}", digits.encode(sums.flatten()))

    @override
    def find_objection(self, task: Message, request: Request) -> str:
        options = self._options
        if task.round != 0 or not 0 <= request.iteration <= options.max_iterations:
            return "more iterations than spec.workflow.options.maxIterations"
        if request.own_effects and not options.site_effects:
            return "the sums of single sites, although the job has no spec.workflow.options.siteEffects"
        parameters = options.shared_parameters + len(request.own_effects)
        lengths = (options.shared_parameters - 1, parameters) if request.iteration else (0, 0)
        if (len(request.centres), len(request.coefficients)) != lengths or parameters > REGRESSION_PARAMETERS.value:
            return "another model than that of spec.workflow.options"
        return ""

    def _differentiate(self, request: Request) -> Derivatives:
        """Return the sums for all coefficients. The column of this site's effect equals that of the intercept."""
        shared = self._options.shared_parameters
        selection: Block = np.eye(len(request.coefficients), shared)
        if self.config.site in request.own_effects:
            selection[shared + request.own_effects.index(self.config.site), 0] = 1
        own = self._design.differentiate(self._options, np.array(request.centres), request.coefficients @ selection)
        return Derivatives(own.deviance, selection @ own.score, selection @ own.information @ selection.T)
