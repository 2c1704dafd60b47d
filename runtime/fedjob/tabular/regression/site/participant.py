"""A site's answers in a regression. Its own copy of the job, not the server, bounds them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, override

import numpy as np

from ....api.config import SiteConfig
from ....api.limits import REGRESSION_PARAMETERS
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....client.peers.keyring import Keyring
from ....errors import LocalProtocolError
from ....tensors import digits
from ....tensors.tree import Block
from ....workflows.encodings import opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER
from ...repeated_rows import find_repeated_rows
from ...sums.member import Member, serve
from ...sums.tasks import ENROL, TASK_KINDS
from .. import covariance, leverage
from ..sums import Derivatives, Survey, pack_triangle, sum_products
from ..tasks import CHECKS_CELLS, TERMS, Request
from .cells import add_up_cells, count_cells, count_contributors
from .design import Design, add_intercept
from .disclosure import allows_covariance, check_disclosure, score_events
from .mistakes import find_mistakes
from .reading import read_design
from .terms import MakeTerms

if TYPE_CHECKING:
    from ....client.client import Client

_CALL: Final = "fit_regression(): "
_OF_LEVERAGE: Final = ("Products", "Leverage")
_OF_CELLS: Final = ("Cells", "Contributors")


def take_part(client: Client, table: Any, make_terms: MakeTerms | None) -> None:
    """See `fedjob.fit_regression`."""
    config = client.config
    if (kind := config.workflow["type"]) != "Regression":
        raise LocalProtocolError(f"{_CALL}spec.workflow.type is {kind}, expected Regression")
    options = RegressionOptions.model_validate(config.workflow["options"])

    def create() -> Participant:
        try:
            design = read_design(table, make_terms, options)
            for defect in (*design.defects, *find_repeated_rows(table, options.columns)):
                client.report_defect(defect)
            return Participant(config, client.keyring, design)
        except ValueError as e:
            raise ValueError(f"{_CALL}{e}") from None

    serve(client, TASK_KINDS, create)


class Participant(Member[Request]):
    """Answers the requests of a regression. Raises ValueError if its sums could disclose rows."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, design: Design) -> None:
        options = design.options
        checks = 2 * len(_OF_CELLS)  # of both fits
        if options.is_pooled:
            checks += 3 * len(_OF_LEVERAGE) * leverage.STEPS  # of the fitted rows, all columns and the covariance
        requests = 5 + checks + options.max_iterations  # with totals, survey, mistakes and two fits' residuals
        super().__init__(config, keyring, Request, design.digest, requests)
        self._design = design
        self._options = options
        if not (options.is_pooled and self.is_masked):
            check_disclosure(design)

    @override
    def find_objection(self, task: Message, request: Request) -> str:
        options = self._options
        if task.round != 0 or not 0 <= request.iteration <= options.max_iterations:
            return "more iterations than spec.workflow.options.maxIterations"
        if request.own_effects and not options.site_effects:
            return "the sums of single sites, although the job has no spec.workflow.options.siteEffects"
        if request.subject == "Residuals" and not (options.is_robust or options.adapts_errors):
            return "residuals, although the job has no robust standard errors"
        if request.subject in _OF_LEVERAGE and not options.is_pooled:
            return "leverages, although the job has no pooled thresholds"
        if len(request.whitenings) > (leverage.STEPS if request.subject in _OF_LEVERAGE else 0):
            return "more steps than the check of leverage needs"
        can_check = covariance.can_check(options.family, len(self._design.matrix), self._design.rows)
        if request.of_covariance and not (can_check and request.subject in _OF_LEVERAGE):
            return "a check of the covariance that the job does not need"
        if len(request.moments) not in (0, len(self._design.matrix) + len(options.further_columns)):
            return "a comparison of other columns than those of spec.workflow.options"
        if not all(0 <= at <= 2 * len(self._design.matrix) for cell in request.cells for at, _ in cell):
            return "cells of other columns than those of spec.workflow.options"
        is_too_large = max(len(request.coefficients), len(request.own_effects)) > REGRESSION_PARAMETERS.value
        if is_too_large or (len(request.centres), len(request.coefficients)) != self._find_lengths(request):
            return "another model than that of spec.workflow.options"
        return ""

    @override
    def respond(self, task: Message, request: Request) -> Message:
        if task.kind == ENROL.name:
            parts = {ANSWER: opaque(self.introduce().encode())}
            meta: dict[str, object] = {TERMS: list(self._design.script_terms), CHECKS_CELLS: True}
            return self.report_present(task, parts, self._design.rows, **meta)
        return self.report_sums(task, request.name, digits.encode(self._add_up(request)))

    def _find_lengths(self, request: Request) -> tuple[int, int]:
        """Return how many centres and coefficients a request must have."""
        columns = len(self._design.matrix)
        if request.subject in ("Survey", *_OF_LEVERAGE, *_OF_CELLS):
            return columns + len(self._options.further_columns), 0
        if request.subject == "Mistakes":
            return 0, 0
        if request.subject or request.iteration:
            return columns, self._design.parameters + len(request.own_effects)
        return 0, 0

    def _add_up(self, request: Request) -> Block:
        if request.subject == "Survey":
            return self._survey(request).flatten()
        if request.subject == "Mistakes":
            return find_mistakes(self._design, request.moments if self.is_masked else ()).ravel()
        if request.subject in _OF_LEVERAGE:
            return self._check_leverage(request)
        if request.subject == "Cells":
            return add_up_cells(self._design, request).ravel()
        if request.subject == "Contributors":
            return count_contributors(self._design, request).ravel()
        if request.subject or request.iteration:
            return self._evaluate(request)
        return self._design.add_up().flatten()

    def _survey(self, request: Request) -> Survey:
        design = self._design
        events = float(design.outcome.sum())
        is_own = [site == self.config.site for site in request.own_effects]
        centres = np.array(request.centres)
        compares_events = self._options.family == "Cox" and not self.is_masked
        return Survey(
            events=events,
            sites_with_rows=design.rows > 0,
            informative_sites=bool(design.is_informative.any()),
            copies=self.is_masked and self.is_copy_of_all(request.checksum),
            encodings=design.encoding,
            squared_encodings=design.encoding**2,
            covariance_vetoes=not (self._options.is_pooled or allows_covariance(design, centres)),
            event_scores=score_events(design) if compares_events else np.zeros_like(centres),
            sizes=np.outer(is_own, [design.rows, events]),
            products=sum_products(add_intercept(design.stack_columns(), centres)),
            cells=count_cells(design, centres),
        )

    def _check_leverage(self, request: Request) -> Block:
        rows = self._select_rows(request)
        size = len(rows.columns)
        whitenings = [np.reshape(each, (size, size)) for each in request.whitenings]
        if request.subject == "Products":
            return pack_triangle(rows.multiply(whitenings))
        return np.array([rows.with_blas().has_high_leverage(whitenings)], np.float64)

    def _select_rows(self, request: Request) -> leverage.SiteRows:
        min_count = self._options.strictest_count
        centres = np.array(request.centres)
        if request.of_covariance:
            return self._design.select_products(min_count, centres)
        if request.of_all_columns:
            return self._design.select_all_columns(min_count, centres)
        return self._design.select_fitted_rows(min_count, centres)

    def _evaluate(self, request: Request) -> Block:
        """Return the sums for all coefficients. The column of this site's effect equals that of the intercept."""
        shared = self._design.parameters
        selection: Block = np.eye(len(request.coefficients), shared)
        if self.config.site in request.own_effects:
            selection[shared + request.own_effects.index(self.config.site), 0] = 1
        centres = np.array(request.centres)
        coefficients = request.coefficients @ selection
        if request.subject == "Residuals":
            return pack_triangle(selection @ self._design.multiply_residuals(centres, coefficients) @ selection.T)
        own = self._design.differentiate(centres, coefficients)
        return Derivatives(own.deviance, selection @ own.score, selection @ own.information @ selection.T).flatten()
