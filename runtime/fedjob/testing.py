"""Simulation of workflows for tests, without network, processes or waiting.

It has in-memory sites, one thread, a virtual clock and seeded faults::

    from fedjob import testing
    from fedjob.api import FedAvg

    result = testing.run(FedAvg(rounds=3), {"w": numpy.zeros(2)}, {"a": train_a, "b": train_b})
    print(result.params["w"])

`train_a` takes the FLModel that a script would receive and returns the one that it would send. A `Script`
runs a whole script instead. Client and server are those of `fedjob run`: the same quorum, early stopping, journal and
checkpoints. A workflow whose server is killed and
restarted (`Faults.kill_before`) must end with the same bytes, and no site may train twice: test this for each
`k in range(result.calls)`.
"""

from __future__ import annotations

import contextlib
import json
import math
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from .api import (
    Acceptance,
    Exchange,
    FailurePolicy,
    FederatedJob,
    JobSpec,
    Metadata,
    ModelSpec,
    OperatingPoint,
    Privacy,
    Trainer,
    Workflow,
)
from .api import Site as JobSite
from .api.config import ServerConfig, SiteConfig
from .api.v1alpha1.workflow import Options
from .api.v1alpha1.workflows.custom import file_of
from .api.v1alpha1.workflows.overlap import broken_overlap_rules
from .base.sibling_files import find_siblings, read_from
from .jobfile import defaults
from .local.simulation.faults import Crash, Faults, Killed
from .local.simulation.network import Network
from .local.simulation.script import Decline, Script, answering, run_script
from .local.simulation.server import MortalCoordinator, NoSync
from .local.simulation.site import Site
from .model import FLModel
from .model.script_dtypes import DTYPES
from .model.task_kinds import OFFER
from .server import runner
from .server.final_model import MODEL_FILE
from .server.job_run import algorithm_of, limits_of, new_run
from .server.rounds.coordinator import Coordinator
from .server.rounds.site_events import SiteEvents
from .server.rounds.task import TaskKey
from .server.saved_states import CHECKPOINT
from .server.state import checkpoint
from .site_config import Placement, build_site_config
from .telemetry.events import Event, ExternallyValidated, RoundCompleted, to_all
from .telemetry.records import BEST_FILE, ExternalScore, JobWarning, Missing, RoundRecord
from .tensors import precision
from .transport.objects.tensor_file import open_tensor_file, read_values, write, write_values
from .trust.policy.assignment import assign_locally

Client = Callable[[FLModel], FLModel]

__all__ = ["Crash", "Decline", "Faults", "Killed", "Result", "Script", "run"]


@dataclass(frozen=True)
class Result:
    """The outcome of a run.

    params: the final model as clients receive it. file: its bytes. calls: number of steps, see `Faults`.
    missing: task -> site -> why its result is missing. history: as in history.jsonl, without times, traffic and digests.
    warnings: as in the status. best: the best model, as `params`; None if the job keeps none.
    external: the scores of the sites that only evaluate, each with `site`, `model`, `metrics` and, without any, `reason`.
    external_pooled: the same for the rows of several such sites together.
    """

    rounds: int
    params: Any
    file: bytes
    calls: int
    trained: Counter[tuple[str, int]]
    missing: Mapping[TaskKey, Mapping[str, Missing]]
    history: Sequence[RoundRecord] = ()
    warnings: Sequence[JobWarning] = ()
    best: Any = None
    external: Sequence[ExternalScore] = ()
    external_pooled: Sequence[ExternalScore] = ()


@dataclass
class _Rounds:
    """What the completed rounds report, over all servers of a run."""

    missing: dict[TaskKey, Mapping[str, Missing]] = field(default_factory=dict)
    history: list[RoundRecord] = field(default_factory=list)
    external: Sequence[ExternalScore] = ()
    external_pooled: Sequence[ExternalScore] = ()

    def follow(self, coordinator: Coordinator, event: Event) -> None:
        if isinstance(event, ExternallyValidated):
            self.external = event.scores
            self.external_pooled = event.pooled
        if isinstance(event, RoundCompleted):
            for task in (task for task in coordinator.tasks.all_keys() if not task.sender):
                header = json.loads(coordinator.tasks.files(task).header or "{}")
                if task.kind == OFFER.name and DTYPES in header.get("meta", ()):  # one answer suffices
                    continue
                self.missing[task] = {m.site: m for m in coordinator.tasks.outcome(task).missing}
            timeless = replace(event.record, time=0.0, seconds=0.0, phases={})
            self.history.append(replace(timeless, bytes_in=0, bytes_out=0, model_digest=""))


def run(
    workflow: Workflow,
    model: Any,
    clients: Mapping[str, Client | Script],
    *,
    required: Sequence[str] = (),
    faults: Faults = Faults(),
    exchange: Exchange = Exchange(),
    privacy: Privacy = Privacy(),
    examples: Mapping[str, int] | None = None,
    evaluate_only: Sequence[str] = (),
    accept: Sequence[Acceptance] = (),
    failure_policy: FailurePolicy = FailurePolicy(),
    operating_point: OperatingPoint | None = None,
) -> Result:
    """Run a workflow from an initial model (a tree of arrays) to its end, restarting the server after each kill.

    workflow: a class of `fedjob.api`, such as `FedAvg(rounds=3)` or `Custom(file="mine.py", rounds=3)`. Unlike a
    job, it evaluates the final model only with `options={"evaluate": True}`, or with `rounds=0`.
    model: None if a `Script` offers it. clients: site -> a function from the received `FLModel` to the one to send, or
    a `Script`. required: sites without whose update a round does not count. faults: kills, crashes and delays.
    exchange: what travels between the sites and the server, as in a job file.
    privacy: as in a job file. examples: site -> declared number of records, for differential privacy.
    evaluate_only: sites that never train, as with `evaluateOnly` in a job file.
    accept: defects that are intended, such as `[Acceptance(reason="ModelNotLoaded")]`.
    failure_policy: as in a job file. Time is simulated, so a wait for a site takes none.
    operating_point: as `spec.model.operatingPoint`.

    The file of a Custom workflow is relative to the working directory. Its exceptions, and those of the clients, reach
    the caller. Raises JobFailed with the same reasons as a real job.
    """
    trained, rounds = Counter[tuple[str, int]](), _Rounds()
    with tempfile.TemporaryDirectory() as name, closing(Network(faults)) as network:
        settings = (required, exchange, privacy, examples, evaluate_only, accept, failure_policy, operating_point)
        config = _server_config(Path(name), workflow, model, clients, *settings)
        for site_name, client in clients.items():
            site = Site(_site_config(config, site_name), network, faults.silent.get(site_name, frozenset()))
            script = client if isinstance(client, Script) else answering(client)
            site.start(partial(run_script, script, site, network, trained))
        while True:
            with contextlib.suppress(Killed):
                calls, warnings = _serve(config, network, rounds)
                kept = _model(config, BEST_FILE)[0]
                external = rounds.external, rounds.external_pooled
                return Result(
                    *_outcome(config), calls, trained, rounds.missing, rounds.history, warnings, kept, *external
                )


def _serve(config: ServerConfig, network: Network, rounds: _Rounds) -> tuple[int, Sequence[JobWarning]]:
    """Run the remaining rounds, as one server process does; return the number of steps, and the warnings."""
    spec, kinds = config.job.spec, algorithm_of(config).task_kinds
    limits = replace(limits_of(spec), start_seconds=math.inf, active_seconds=math.inf)
    names, required = sorted(network.sites), frozenset(spec.required_sites)
    coordinator = MortalCoordinator(
        network, names, required, limits, config.state, evaluators=spec.evaluators, attempt=config.attempt, kinds=kinds
    )
    with closing(coordinator):
        job = new_run(config, coordinator)
        for site in network.sites.values():
            site.connect(SiteEvents(coordinator))
        end = runner.drive(replace(job, emit=to_all(job.emit, partial(rounds.follow, coordinator))), NoSync)
        calls = network.steps
        network.drain(partial(coordinator.end, end))
        return calls, coordinator.warnings.shown()[0]


def _server_config(
    top: Path,
    workflow: Workflow,
    model: Any,
    sites: Iterable[str],
    required: Sequence[str],
    exchange: Exchange,
    privacy: Privacy = Privacy(),
    examples: Mapping[str, int] | None = None,
    evaluate_only: Sequence[str] = (),
    accept: Sequence[Acceptance] = (),
    failure_policy: FailurePolicy = FailurePolicy(),
    operating_point: OperatingPoint | None = None,
) -> ServerConfig:
    """Return the configuration of a job. It is not validated: its trainer is empty, and its sites may have any name."""
    declared = examples or {}
    listed = tuple(
        JobSite.model_construct(
            name=s, required=s in required, examples=declared.get(s), evaluate_only=s in evaluate_only
        )
        for s in sites
    )
    of_model = ModelSpec.model_construct(exchange=exchange, operating_point=operating_point)
    spec = JobSpec.model_construct(
        workflow=_evaluate_on_request(workflow),
        trainer=Trainer.model_construct(),
        sites=listed,
        model=of_model,
        privacy=privacy,
        accept=tuple(accept) or None,
        failure_policy=failure_policy,
    )
    _check_evaluators(spec, evaluate_only)
    of_evaluation = spec.broken_evaluation_rules(has_initial=model is not None)
    of_overlap = broken_overlap_rules(workflow, None, has_noise=privacy.differential is not None)
    for rule in (*of_evaluation, *of_overlap, *defaults.broken_rules(spec, defaults.CURRENT)):
        raise ValueError(f"{'.'.join(map(str, rule.path))}: expected {rule.allowed}")
    has_initial = model is not None and (workflow.traits.starts_from_model or workflow.only_evaluates)
    workflow_file = file_of(workflow)
    code = Path(workflow_file).read_text(encoding="utf-8") if workflow_file else ""
    return ServerConfig.model_construct(
        job=defaults.fill(FederatedJob.model_construct(metadata=Metadata(name="test"), spec=spec)),
        uid="test", attempt=1, trust_domain="test", listen="", tls=top, run=top, state=top,
        initial=write_values(top / "initial", model).path if has_initial else None,
        workflow_code=code, workflow_siblings=find_siblings(workflow_file, code, read_from(Path())),
    )  # fmt: skip


def _evaluate_on_request(workflow: Workflow) -> Workflow:
    """Return the workflow without a final evaluation that only the default asks for: a test's clients may only train."""
    options = getattr(workflow, "options", None)
    if not isinstance(options, Options) or options.needs_evaluation or workflow.only_evaluates:
        return workflow
    return workflow.model_copy(update={"options": options.model_copy(update={"evaluate": options.evaluate})})


def _check_evaluators(spec: JobSpec, names: Sequence[str]) -> None:
    """Raise ValueError unless these sites can be left out of training. After a typo, the site would train."""
    allowed = {site.name for site in spec.sites if not site.required}
    if not allowed.issuperset(names):
        raise ValueError(f"evaluate_only is {names!r}, expected a list of clients that are not required")
    for rule in spec.broken_evaluator_rules():
        raise ValueError(f"{rule.path[-1]} is {rule.given!r}, expected {rule.allowed}")


def _site_config(server: ServerConfig, site: str) -> SiteConfig:
    assignment = assign_locally(
        server.job, site, uid=server.uid, attempt=server.attempt, trust_domain=server.trust_domain
    )
    placement = Placement(
        server=server.listen,
        tls=server.tls,
        work=server.run / f"site-{site}",
        workflow_code=server.workflow_code,
        workflow_siblings=server.workflow_siblings,
    )
    return build_site_config(assignment, None, placement)


def _outcome(config: ServerConfig) -> tuple[int, Any, bytes]:
    """Return the number of rounds of a complete job, and its final model as clients receive it and as a file."""
    saved = checkpoint.load(config.state / CHECKPOINT, algorithm_of(config).state)
    assert saved is not None
    return saved[0].round, *_model(config, MODEL_FILE)


def _model(config: ServerConfig, name: str) -> tuple[Any, bytes]:
    path = config.run / name
    if not path.exists():
        return None, b""
    if include := config.job.spec.model.exchange.include:  # the file has the excluded tensors of the initial model too
        included = precision.own_form(precision.master_form(open_tensor_file(path), include))
        path = write(config.run / f"included-{name}", included).path
    return read_values(path), path.read_bytes()
