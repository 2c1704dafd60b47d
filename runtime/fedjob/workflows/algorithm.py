"""What the server and the sites know of a workflow's algorithm. Its traits are in `api.v1alpha1.workflows`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, runtime_checkable

from ..api import Workflow
from ..base.releases import OLDEST_SUPPORTED
from ..model.correction import LocalRule
from ..model.task_kinds import TaskKind
from ..telemetry.records import RoundRecord, Table
from ..tensors.tree import Tree
from .peers import Holdings, ServerPeers, SitePeers
from .pooled_evaluation import Pool


class State(Protocol):
    """What a checkpoint holds between rounds: a dataclass with at least these fields."""

    @property
    def round(self) -> int:
        """Number of completed rounds. The final evaluation counts as one."""

    @property
    def model(self) -> Tree | None:
        """The global model; None if there is none, or if the sites hold it."""


@runtime_checkable
class StatePerSite(Protocol):
    """A state with a model for each site in place of a global one."""

    @property
    def initial(self) -> Tree:
        """The model from which every site starts."""

    @property
    def site_models(self) -> Mapping[str, Tree]:
        """The model of each site that has trained."""


def typical_model(state: State) -> Tree | None:
    """Return a model with the layout of the job's models, for estimates; None if the server has none."""
    return state.initial if isinstance(state, StatePerSite) else state.model


@dataclass(frozen=True)
class AtSites[S: State, W: Workflow]:
    """The parts of an algorithm whose models stay at the sites.

    holder: starts the service that holds them at a site. gather: returns the state with its model at the server, if
    the job publishes it; takes the open round.
    """

    holder: Callable[[SitePeers, Holdings], None]
    gather: Callable[[ServerPeers, S, W, int], S]


@dataclass(frozen=True)
class Algorithm[S: State, W: Workflow]:
    """An algorithm with states of type S, for workflows of type W.

    start: returns the state before the first round. It takes the initial model: a Tree, a `Held` if the model stays at
    the site that offers it, or None if the workflow has none.
    server: yields the state after each remaining round, and after the final evaluation if there is one.
    task_kinds: that it sends, by name.
    local_rule: takes the workflow's options; returns how local training changes.
    masked: replaces `server` under secure aggregation, if it asks for masked sums itself.
    client: starts what it does at a site beside the script.
    pool_scores: adds up the scores of a round whose results do not hold their sums themselves.
    site_tables: returns the results that a site may keep of a job without a model. It takes the history, that site and
    all sites. They must reveal no more of other sites than the workflow's `fewest_sites_in_aggregate` promises.
    pooled_results: returns the text of each file that a later job gets as its input. It takes the history and all
    sites. Any site may read these files, so they leave out the figures of each site.
    upgrade: takes the fields of a checkpoint of any release, and the workflow; returns those of today's state.
    oldest_server: the oldest release whose server a site answers.
    """

    state: type[S]
    start: Callable[[Any], S]
    server: Callable[[ServerPeers, S, W], Iterator[S]]
    task_kinds: Mapping[str, TaskKind]
    local_rule: Callable[[Mapping[str, Any]], LocalRule] | None = None
    client: Callable[[SitePeers], None] | None = None
    at_sites: AtSites[S, W] | None = None
    masked: Callable[[ServerPeers, S, W], Iterator[S]] | None = None
    pool_scores: Pool | None = None
    site_tables: Callable[[Sequence[RoundRecord], str, Sequence[str]], Sequence[Table]] | None = None
    pooled_results: Callable[[Sequence[RoundRecord], Sequence[str]], Mapping[str, str]] | None = None
    upgrade: Callable[[dict[str, Any], W], dict[str, Any]] = lambda stored, _: stored
    oldest_server: tuple[int, int] = OLDEST_SUPPORTED


AnyAlgorithm = Algorithm[Any, Any]


class AlgorithmModule[S: State, W: Workflow](Protocol):
    """The four names that the module of a built-in algorithm defines. `Algorithm` describes them."""

    @property
    def State(self) -> type[S]:  # noqa: N802
        """See `Algorithm.state`."""

    @property
    def TASK_KINDS(self) -> Mapping[str, TaskKind]:  # noqa: N802
        """See `Algorithm.task_kinds`."""

    @property
    def start(self) -> Callable[[Any], S]:
        """See `Algorithm.start`."""

    @property
    def server(self) -> Callable[[ServerPeers, S, W], Iterator[S]]:
        """See `Algorithm.server`."""


def from_module[S: State, W: Workflow](
    module: AlgorithmModule[S, W],
    *,
    local_rule: Callable[[Mapping[str, Any]], LocalRule] | None = None,
    at_sites: AtSites[S, W] | None = None,
) -> Algorithm[S, W]:
    """Return the algorithm that a module defines. See `Algorithm` for the other arguments."""
    return Algorithm(
        module.State, module.start, module.server, module.TASK_KINDS, local_rule=local_rule, at_sites=at_sites
    )
