"""Kinds of tasks: what each sends to a site, and what it takes back.  PURE

A workflow lists the kinds that it uses in its `TASK_KINDS`. Nothing else depends on their names.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from typing import Any

from . import PARTS

ADDED = "added"  # a part of an update: frozen tensors that training has changed; in its meta, their names
DESCRIBE = "describe"  # in the meta of an offer: the server has a model, and asks only what the site has of it
FINE_TUNED = "fine_tuned"  # in the meta of a site that only evaluates: the script has changed the weights
KEEPS_TENSORS = "keeps_tensors"  # in the meta of an update: the site has tensors on which its scores may rest
SCORES_UPDATE = "scores_update"  # in the meta of an update: the script has evaluated only after training
TRAIN_SECONDS = "train_seconds"  # in the meta of an update under overlap: from receiving to sending
CONTROL = "control"  # a part of a training task that the client takes for itself: the server's control variate
# The only part of a message between sites that is end-to-end encrypted.
SEALED_TASK, SEALED_RESULT = "fedjob_sealed_task", "fedjob_sealed_result"

LEAST_REPORTED, MOST_REPORTED = 1e-12, 1e12  # of a number by which a workflow may multiply or divide
AT_REST = "at_rest"  # in the meta of an update: its steps had a learning rate of 0, and the site's state is unchanged


@dataclass(frozen=True)
class TaskKind:
    """One kind of task.

    name: on the wire, in the journal and in records. returns: parts that a result may have. needs: those
    that it must have.
    within: kinds of the server's tasks on which a site may work while it sends this one to other sites; ():
    only the server sends it. sends: parts that it may have then. note: it has no result.
    update: its params are a new version of those that were sent. They may travel as a difference, are
    finite wherever these are, and are weighted by examples. Only training scripts return them. Otherwise they
    are weights, taken as they are.
    submits: its update is the site's own model, and counts for no round. The script does not get the params that
    were sent: they are only what the update is compared with.
    reports: keys of a result's meta that must hold positive numbers.
    once: it is asked for before the first round, and never again.
    holds: its result names a file that stays at the site. aside: it runs beside the script, whose state it does
    not change in the status. copies: its result is the very file that the task names.
    script_name: what `get_task_name` returns; the names that scripts written for NVFLARE expect.
    check: takes the meta of a task and of its result; returns why the result is refused, or "".
    stands_for_round: in a workflow without updates, a result is the site's contribution to the round. It states the
    site's examples, where 1 means unknown.
    adds_upload: the history adds the upload of a result to that of the site's contribution to the round.
    keeps_metrics: a result does not replace the site's metrics in the status.
    ignores_required: the task may close without the results of required sites.
    follows_round: it is sent after the round's own tasks, and does not decide who has contributed to the round.
    """

    name: str
    returns: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    within: tuple[str, ...] = ()
    sends: tuple[str, ...] = ()
    note: bool = False
    update: bool = False
    submits: bool = False
    once: bool = False
    holds: bool = False
    copies: bool = False
    aside: bool = False
    script_name: str = ""
    reports: tuple[str, ...] = ()
    check: Callable[[Mapping[str, Any], Mapping[str, Any]], str] | None = None
    stands_for_round: bool = False
    adds_upload: bool = False
    keeps_metrics: bool = False
    ignores_required: bool = False
    follows_round: bool = False

    @property
    def trains(self) -> bool:
        """Whether its result is a site's contribution to a round."""
        return self.update and not self.submits

    @property
    def sealed(self) -> TaskKind:
        """The kind as the server sees an encrypted task of it: opaque bytes, which the sites validate."""
        result = (SEALED_RESULT,)
        return TaskKind(self.name, result, result, self.within, (SEALED_TASK,), self.note, aside=self.aside)


OFFER = TaskKind("Offer", returns=("params",), needs=("params",), once=True)
TRAIN = TaskKind("Train", sends=PARTS, returns=PARTS, needs=("params",), update=True, script_name="train")
EVALUATE = TaskKind("Evaluate", sends=("params",), script_name="validate")
SUBMIT = TaskKind(
    "Submit", returns=("params",), needs=("params",), update=True, submits=True, script_name="submit_model"
)
SUMMARIZE = TaskKind("Summarize", script_name="statistics")


def table(*kinds: TaskKind) -> dict[str, TaskKind]:
    """Return kinds by name."""
    return {kind.name: kind for kind in kinds}


FOR_SCRIPTS = table(OFFER, TRAIN, EVALUATE, SUBMIT, SUMMARIZE)
"""Kinds that a training script carries out; a workflow's `client` carries out the others."""


def for_script(of_workflow: Container[str]) -> dict[str, TaskKind]:
    """Return the kinds that a script gets in a workflow: a site that has agreed to one must not do another's tasks."""
    return {name: kind for name, kind in FOR_SCRIPTS.items() if kind.once or name in of_workflow}
