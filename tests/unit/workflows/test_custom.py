"""A user's own workflow or aggregator: what it computes, and the message for each mistake."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob import FLModel, testing
from fedjob.api import Custom, Exchange, FedAvg
from fedjob.api.limits import SENTENCE
from fedjob.errors import JobFailed
from fedjob.workflows.custom import located
from fedjob.workflows.variables import Variables

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples" / "workflows"
GUIDE = ROOT / "docs/guides/data-scientist/workflows/custom.md"
TEMPLATE = ROOT / "runtime" / "fedjob" / "cli" / "templates" / "custom-workflow" / "workflow.py"
FEDAVG_STATE = "from fedjob.workflows.fedavg import State, start\n"
MODEL = {"w": np.ones(2, np.float32)}
MEAN = """
from fedjob.workflows.aggregation import combine, mean
def aggregate(model, updates, options):
    assert [u.sender for u in updates] == sorted(u.sender for u in updates)
    return mean(updates, "params")
"""
SERVER = "from fedjob.workflows.fedavg import State, start\ndef server(peers, s, w, o): "


def site(step: list[float], accuracy: float) -> testing.Client:
    def train(given: Any) -> FLModel:
        params = {"w": given.params["w"] + np.array(step, np.float32)} if given.meta["task"] == "Train" else None
        return FLModel(params=params, metrics={"accuracy": accuracy}, meta={"num_examples": 10 * accuracy})

    return train


SITES = {"a": site([1, 1], 0.9), "b": site([2, -4], 0.2), "c": site([3, 9], 0.5)}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def custom(code: str, **fields: Any) -> Custom:
    Path("mine.py").write_text(code)
    return Custom.model_validate({"file": "mine.py", "rounds": 2, **fields})


def failure(code: str, **fields: Any) -> str:
    with pytest.raises(JobFailed) as failed:
        testing.run(custom(code, **fields), MODEL, SITES)
    assert failed.value.reason == "WorkflowFailed"
    return failed.value.message


@pytest.mark.parametrize(
    "fields", [{"options": {"evaluate": True}}, {"clientsPerRound": 1, "seed": 3}, {"quorum": 2, "close": "Quorum"}]
)
def test_law_the_mean_as_an_aggregator_is_fedavg(fields: dict[str, Any]) -> None:
    own = testing.run(custom(MEAN, **fields), MODEL, SITES)
    fedavg = testing.run(FedAvg.model_validate({"rounds": 2, **fields}), MODEL, SITES)
    assert (own.file, own.rounds) == (fedavg.file, fedavg.rounds)


@pytest.mark.parametrize(("options", "moved"), [({}, [5, 1]), ({"agreement": 0.3}, [5, 5])])
def test_an_aggregator_gets_its_options_and_whole_parameters(options: Any, moved: list[int]) -> None:
    workflow = custom((EXAMPLES / "sign_vote.py").read_text(), customOptions=options)
    assert testing.run(workflow, MODEL, SITES, exchange=Exchange(params="Diff")).params["w"].tolist() == moved


@pytest.mark.integration
def test_a_workflow_keeps_its_state_whenever_the_server_is_killed(crash_points) -> None:
    workflow = custom((EXAMPLES / "worst_first.py").read_text(), customOptions={"sites": 2})
    whole = testing.run(workflow, MODEL, SITES)
    assert [record.contributors for record in whole.history] == [("a", "b"), ("b", "c")]
    for k in crash_points(range(whole.calls)):
        killed = testing.run(workflow, MODEL, SITES, faults=testing.Faults(kill_before=frozenset({k})))
        assert (killed.file, killed.trained) == (whole.file, whole.trained)


@pytest.mark.parametrize("name", ["sign_vote.py", "q_fedavg.py", "mifa.py"])
def test_the_guide_links_to_the_examples(name: str) -> None:
    targets = re.findall(r"\]\((\S+\.py)\)", GUIDE.read_text())
    assert any((GUIDE.parent / target).samefile(EXAMPLES / name) for target in targets)


def guide_examples():
    return re.findall(r"^```python\n(.*?)^```$", GUIDE.read_text(), re.M | re.S)


def test_the_guide_begins_with_the_template():
    assert guide_examples()[0] == TEMPLATE.read_text()


@pytest.mark.integration
def test_the_template_needs_only_its_state_after_a_restart(crash_points, monkeypatch):
    workflow = custom(TEMPLATE.read_text(), rounds=3)
    whole = testing.run(workflow, MODEL, SITES)
    monkeypatch.setattr(Variables, "restore", lambda *_: [])  # whatever is outside the State is lost
    for k in crash_points(range(whole.calls)):
        assert testing.run(workflow, MODEL, SITES, faults=testing.Faults(kill_before=frozenset({k}))).file == whole.file


@pytest.mark.integration
def test_a_variable_outside_the_state_survives_a_restart(crash_points):
    def train(given):
        return FLModel(params={"w": given.params["w"] + np.float32(given.meta["learning_rate"])})

    server = """
def server(peers, state, workflow, options):
    rate = options.learning_rate
    for t in range(state.round, workflow.rounds):
        task = Train(round=t, params=state.model, meta={"learning_rate": rate})
        updates = peers.ask_all(peers.clients, task).all()
        rate *= 0.9
        state = State(t + 1, mean(updates, "params"))
        yield state
"""
    workflow = custom(TEMPLATE.read_text().partition("@dataclass")[0] + FEDAVG_STATE + server, rounds=3)
    for k in crash_points(range(testing.run(workflow, MODEL, {"a": train}).calls)):
        killed = testing.run(workflow, MODEL, {"a": train}, faults=testing.Faults(kill_before=frozenset({k})))
        np.testing.assert_allclose(killed.params["w"], 1 + 0.1 + 0.09 + 0.081, rtol=1e-6)


NO_STATE = ":2: server did not yield a State with round=1, expected one after each round"
ONE_OF = ": expected exactly one of the functions aggregate(model, updates, options) and server(peers, state, workflow, options)"
MISTAKES = [
    ("\ndef", ":2: SyntaxError: invalid syntax"),
    ("def f():\n 1 / 0\nf()", ":2: ZeroDivisionError: division by zero"),
    ("raise SystemExit(0)", ":1: SystemExit: 0"),
    ("", ONE_OF),
    (MEAN + SERVER + "yield", ONE_OF),
    ("def aggregate(updates): pass", ": expected aggregate to be a function aggregate(model, updates, options)"),
    (MEAN + "client = 1", ": expected client to be a function client(peers, options)"),
    (SERVER + "pass", ": server has no yield, expected it to yield a State after each round"),
    (SERVER + "yield\ndel start", ": expected all of server, State and start(model), or only aggregate"),
    (SERVER + "yield\nState = dict", ": expected State to be a dataclass with the fields round and model"),
    (SERVER + "yield\nfrom fedjob.workflows.peers import Message as State", ": expected State to be a dataclass"),
    (MEAN + "Options = dict", ": expected Options to be a subclass of pydantic.BaseModel"),
    (MEAN + "TASK_KINDS = []", ": expected TASK_KINDS to be a result of fedjob.model.task_kinds.table"),
    (SERVER + "yield from ()", NO_STATE),
    (SERVER + "yield s", NO_STATE),
    ("def aggregate(m, u, o): return {}", ":1: the new model is a dict, expected a Tree, as mean and combine return"),
    ("\nimport absent", ":2: ModuleNotFoundError: No module named 'absent'; add that file to the job, or install"),
    ("import pydantic\nclass Options(pydantic.BaseModel):\n def model_post_init(s, _): 1 / 0" + MEAN, ":3: Zero"),
]  # fmt: skip


@pytest.mark.parametrize(("code", "message"), MISTAKES)
def test_a_mistake_fails_the_job_with_its_place(code: str, message: str) -> None:
    assert failure(code).startswith(f"mine.py{message}")


def test_seeded_random_numbers_are_allowed() -> None:
    code = "import numpy\nnumpy.random.default_rng(1).random()\nnumpy.random.default_rng(seed=1)"
    assert testing.run(custom(code + MEAN), MODEL, SITES).rounds == 2


def test_an_invalid_or_unknown_option_is_named() -> None:
    assert failure((EXAMPLES / "worst_first.py").read_text()) == (
        "spec.workflow.customOptions.sites: Field required (class Options of mine.py)"
    )
    assert failure(MEAN, customOptions={"rate": 1}).startswith("spec.workflow.customOptions.rate: Extra inputs")


def test_a_block_of_another_length_is_not_written() -> None:
    code = MEAN.replace('mean(updates, "params")', "combine(lambda block: block.mean(), model)")
    with pytest.raises(ValueError, match=r"returned the shape \(\) for w, expected \(2,\)") as raised:
        testing.run(custom(code), MODEL, SITES)
    assert located(raised.value, "mine.py").startswith("mine.py:5: ValueError: ")


GREETS = """
import pydantic
from fedjob.model.task_kinds import TaskKind, table
from fedjob.telemetry.records import Details
from dataclasses import make_dataclass
from fedjob.workflows.peers import Message
TASK_KINDS = table(TaskKind("Greet"))
State = make_dataclass("State", ["round", "model"])
def start(model):
    return State(0, model)
class Options(pydantic.BaseModel):
    word: str
def client(peers, options):
    peers.serve("Greet", lambda task, _: Message("Greet", 0, meta={"says": options.word + peers.me}))
def server(peers, s, w, options):
    peers.describe(Details(leader=peers.ask("b", Message("Greet", 0)).meta["says"]))
    yield State(1, s.model)
"""


def test_a_workflow_serves_its_own_kind_of_task_at_the_sites() -> None:
    result = testing.run(custom(GREETS, rounds=1, customOptions={"word": "site-"}), MODEL, SITES)
    assert result.history[0].details.leader == "site-b"


def test_the_message_of_an_exception_is_bounded() -> None:
    assert len(located(ValueError("x" * 9999), "mine.py").encode()) == SENTENCE.value
