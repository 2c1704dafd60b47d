"""Early stopping in the server's loop: how many rounds remain."""

from __future__ import annotations

from typing import NamedTuple

from ..api import Workflow
from ..workflows.early_stopping import reached
from ..workflows.scored_sites import SiteList
from .job_run import JobRun


class Plan(NamedTuple):
    """The rounds of a job.

    stop_reason: why it stops early; "" if it does not. workflow: has then no more rounds than were trained.
    """

    workflow: Workflow
    stop_reason: str = ""


def plan_rounds(workflow: Workflow, run: JobRun) -> Plan:
    """Apply the workflow's `stopWhen` to the rounds so far.

    This depends on the history and the job alone, so that a server that restarts after the last round stops at the
    same place.
    """
    if workflow.stop_when is None:
        return Plan(workflow)
    ranking = run.progress.ranking(workflow.stop_when)
    was_resumed_with_other_sites = ranking.sites.listed.differs_from(SiteList.of(run.site_data()))
    if was_resumed_with_other_sites:
        return Plan(workflow)
    reason = reached(workflow.stop_when, ranking)
    trained = run.progress.trained_rounds
    if reason and trained < workflow.rounds:
        return Plan(workflow.model_copy(update={"rounds": trained}), reason)
    return Plan(workflow, reason)
