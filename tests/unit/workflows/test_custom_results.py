"""A user's workflow computes what its code says, with or without restarts, and makes no NaN."""

from __future__ import annotations

import json
import runpy
from pathlib import Path

import numpy as np
import pytest

from fedjob import FLModel, testing
from fedjob.api import Custom
from fedjob.errors import JobFailed
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.state import checkpoint
from fedjob.tensors import scratch
from fedjob.tensors.tree import in_memory
from fedjob.transport.objects.scratch_file import ScratchFile
from fedjob.workflows.aggregation import combine, weighted_mean
from fedjob.workflows.custom import UserWorkflow
from fedjob.workflows.fedavg import State
from fedjob.workflows.legacy import upgrade_custom
from fedjob.workflows.state_codec import Packer, Unpacker
from fedjob.workflows.trees import array, norm

EXAMPLES = Path(__file__).parents[3] / "examples" / "workflows"
MODEL = {
    "w": np.array([1.0, -1.0]),
    "mask": np.array([0, -np.inf]),
    "bn.running_var": np.ones(1),
    "bn.num_batches_tracked": np.array(0),
}
TARGETS = {"a": np.array([2.0, 0.5]), "b": np.array([-3.0, 4.0])}
HEAD = """import dataclasses, itertools, numpy as np, pydantic
from fedjob.tensors.tree import in_memory
from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Train
from fedjob.workflows.trees import array, zeros
class Options(pydantic.BaseModel):
    rate: float = 1.0
def average(peers, t, model):
    return mean(peers.ask_all(peers.clients, Train(round=t, params=model)).all(), "params")
def step(model, to, rate):
    return combine(lambda old, new: old + rate * (new - old), model, to)
"""
AGGREGATOR = HEAD.replace("from fedjob.workflows.fedavg import State, start", "")


def loss(site, w):
    return float(((w - TARGETS[site]) ** 2).sum() / 2)


def trained(site, w, rate=0.1):
    return w - rate * (w - TARGETS[site])


def site(name):
    def train(given):
        old = given.params
        new = {
            **old,
            "w": trained(name, old["w"], given.meta.get("learning_rate", 0.1)),
            "bn.running_var": old["bn.running_var"] / 2,
            "bn.num_batches_tracked": np.array(old["bn.num_batches_tracked"] + 5),
        }
        return FLModel(params=new, metrics={"loss": loss(name, old["w"])}, meta={"num_examples": 1 + (name == "b")})

    return train


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(code, kill=(), model=MODEL, **fields):
    Path("mine.py").write_text(code)
    workflow = Custom.model_validate({"file": "mine.py", "rounds": 3, **fields})
    faults = testing.Faults(kill_before=frozenset(kill))
    return testing.run(workflow, model, {name: site(name) for name in TARGETS}, faults=faults)


def test_combine_runs_at_the_call_and_sees_each_element_once(tmp_path):
    values, seen, trees = np.arange(300_000.0), [], []
    with scratch.using(lambda: ScratchFile(tmp_path)):
        for factor in (1, 2):
            trees.append(combine(lambda w: seen.append(w.sum()) or factor * w, in_memory({"w": values})))  # noqa: B023
    average = weighted_mean(trees, [0.5, 0.5])
    trees.clear()
    assert sum(seen) == 2 * values.sum()
    assert (array(average, "w") == 1.5 * values).all()


def test_combine_names_tensors_and_a_norm_skips_buffers_and_masks():
    doubled = combine(lambda name, w: w * (2 if name == "w" else 1), in_memory(MODEL), with_name=True)
    assert norm(doubled) == 8**0.5
    assert norm(doubled, only=lambda name: name.startswith("bn.")) == 1


def test_a_step_from_the_old_model_keeps_masks_and_advances_counters():
    params = run(AGGREGATOR + "def aggregate(m, u, o): return step(m, mean(u, 'params'), 0.5)").params
    assert (params["mask"].tolist(), params["bn.num_batches_tracked"]) == ([0, -np.inf], 15)


@pytest.mark.parametrize(
    ("made", "message"),
    [
        (
            "combine(lambda w: w / w * np.sqrt(w + 0.5) if w[0] else w, m)",
            "mine.py:13: the workflow turned a number of 'w' into NaN",
        ),
        ("combine(lambda w: w * 1e5, m)", "'w' into 1e.05, which is not finite in F16"),
        ("in_memory({'v': np.ones(2)})", "mine.py:13: the new model differs .* first missing: 'w'"),
    ],
)
def test_a_model_that_sites_cannot_train_fails_the_job(made, message):
    model = {**MODEL, "w": MODEL["w"].astype(np.float16)}
    Path("mine.py").write_text(AGGREGATOR + f"def aggregate(m, u, o): return {made}")
    with pytest.raises(JobFailed, match=message):
        testing.run(Custom(file="mine.py", rounds=1), model, {"a": lambda given: FLModel(params=given.params)})


def test_a_model_with_nan_is_not_sent():
    code = "def server(peers, s, w, o):\n yield State(1, average(peers, 0, combine(lambda w: w * np.nan, s.model)))"
    with pytest.raises(JobFailed, match="the server turned a number of 'w' into NaN"):
        run(HEAD + code)


VALUES = """
import collections as c, dataclasses, enum, fractions, typing, numpy as np
@dataclasses.dataclass(frozen=True, slots=True)
class Inner:
    pair: tuple
class Point(typing.NamedTuple):
    x: int
Phase = enum.IntEnum("Phase", "WARM MAIN")
ALL = [
    {1: 0.5, (2, "a"): {3}}, frozenset("a"), Inner((1, [b"x"])), Point(1), Phase.MAIN, np.float32(0.1), np.bool_(1),
    np.arange(6, dtype="i2").reshape(2, 3).T, np.arange(9000.0), np.array(2.0), c.Counter("aab"), c.deque([1], 3),
    c.defaultdict(list, a=[1]), c.OrderedDict(b=1), fractions.Fraction(1, 3), range(3), 1j, float("inf"), 2**80,
]
"""


def test_values_come_back_equal_in_value_and_type():
    Path("values.py").write_text(VALUES)
    names = runpy.run_path("values.py")
    packer = Packer(names)
    text = json.dumps(packer.pack(names["ALL"], ""))
    back = Unpacker(names, packer.trees).unpack(json.loads(text))
    assert (repr(back), list(map(type, back))) == (repr(names["ALL"]), list(map(type, names["ALL"])))


def test_what_a_checkpoint_cannot_hold_is_refused_by_its_field():
    code = "def start(model): return State(0, model, {'a': iter([])})\ndef server(p, s, w, o): yield"
    with pytest.raises(JobFailed, match=r"mine.py:13: State.optimizer\['a'\] is a list_iterator"):
        run(HEAD + code)


def test_a_checkpoint_with_the_fields_of_the_state_loads(tmp_path):
    checkpoint.save(tmp_path, State(1, in_memory({"w": np.ones(1)}), in_memory({"w": np.full(1, 7.0)})), 0.0)
    workflow = Custom(file="mine.py", rounds=2)
    own = UserWorkflow(workflow, HEAD + "def server(p, s, w, o): yield State(2, s.optimizer)", {})
    peers = Coordinator(["a"], frozenset(), Limits(1, 1, 1, 1, 1), tmp_path)
    saved, _ = checkpoint.load(tmp_path, own.State, upgrade=lambda stored: upgrade_custom(stored, workflow))
    (after,) = own.server(peers, saved, workflow)
    assert array(after.model, "w") == 7


LOOP = """
def server(peers, s, w, o):
    {before}
    for t in range(s.round, w.rounds):
        new = average(peers, t, s.model)
        {within}
        s = State(t + 1, step(s.model, new, rate))
        yield s
        {after}
"""
OUTSIDE = {
    "local": ("rate = 1", "rate /= 2", ""),
    "after the yield": ("rate = 1", "", "rate /= t + 2"),
    "generator": ("rng = np.random.default_rng(s.round)", "rate = rng.random()", ""),
    "tree": ("m, rate = zeros(s.model), 1", "new = m = step(m, new, 0.5)", ""),
    "first model": ("first, rate = s.model, 1", "new = step(first, new, 0.5)", ""),
    "global": ("", "SEEN.append(t); rate = 1 / len(SEEN)", ""),
    "default": ("", "rate = 1 / count()", ""),
    "options": ("", "rate = o.rate = o.rate / 2", ""),
}
GLOBALS = "SEEN = []\ndef count(calls=[]):\n calls.append(1)\n return len(calls)"


@pytest.mark.sample(3)
@pytest.mark.integration
@pytest.mark.parametrize("name", OUTSIDE)
def test_what_is_kept_outside_the_state_survives_a_restart(name):
    before, within, after = OUTSIDE[name]
    code = HEAD + GLOBALS + LOOP.format(before=before, within=within, after=after)
    whole = run(code)
    assert run(code, kill=[whole.calls // 2, whole.calls - 1]).file == whole.file


def test_an_aggregator_that_is_an_object_keeps_its_attributes():
    code = f"""{AGGREGATOR}
from fedjob.workflows.trees import with_buffers
class Nesterov:
    last = None
    def __call__(self, model, updates, options):
        before, self.last = self.last or model, mean(updates, "params")
        return with_buffers(step(before, self.last, 1.9), self.last)
aggregate = Nesterov()
"""
    whole = run(code)
    assert run(code, kill=[whole.calls - 1]).file == whole.file


@pytest.mark.integration
def test_a_generator_to_which_the_server_delegates_keeps_its_variables():
    loop = LOOP.format(before="rate = 1", within="rate /= 2", after="")
    code = HEAD + loop.replace("server", "rounds") + "def server(peers, s, w, o): yield from rounds(peers, s, w, o)"
    whole = run(code)
    assert run(code, kill=[whole.calls - 1]).file == whole.file == run(HEAD + loop).file


@pytest.mark.parametrize(("optimizer", "warns"), [("None", True), ("mean(u, 'optimizer_params')", False)])
def test_optimizer_params_that_are_never_read_are_reported(optimizer, warns, caplog):
    Path("mine.py").write_text(f"""{HEAD}
def server(peers, s, w, o):
    for t in range(s.round, w.rounds):
        u = peers.ask_all(peers.clients, Train(round=t, params=s.model)).all()
        yield (s := State(t + 1, mean(u, "params"), {optimizer}))
""")
    sites = {"a": lambda given: FLModel(params=given.params, optimizer_params={"w": np.ones(2)})}
    testing.run(Custom(file="mine.py", rounds=2), {"w": np.ones(2)}, sites)
    assert ("does not use the optimizer_params" in caplog.text) == warns


def test_a_variable_that_cannot_be_saved_refuses_a_restart():
    code = HEAD + LOOP.format(before="steps = itertools.count(1)", within="rate = 1 / next(steps)", after="")
    calls = run(code).calls
    with pytest.raises(JobFailed, match="cannot resume: steps is a count"):
        run(code, kill=[calls - 1])


def q_fedavg(w, _):
    steps = {k: (w - trained(k, w, 0.2)) / 0.2 for k in TARGETS}
    top = sum(loss(k, w) ** 2 * steps[k] for k in TARGETS)
    return w - top / sum(2 * loss(k, w) * steps[k] @ steps[k] + loss(k, w) ** 2 / 0.2 for k in TARGETS)


def mifa(w, record, last):
    last |= {k: trained(k, w) - w for k in record.contributors}
    return w + sum(last.values()) / len(last)


@pytest.mark.integration
@pytest.mark.parametrize("name", ["q_fedavg", "mifa"])
def test_the_examples_match_numpy_whenever_the_server_is_killed(name, crash_points):
    code = (EXAMPLES / f"{name}.py").read_text()
    fields = {"clientsPerRound": 1, "seed": 1} if name == "mifa" else {"customOptions": {"q": 2, "learning_rate": 0.2}}
    whole, w, last = run(code, **fields), MODEL["w"], {}
    for record in whole.history:
        w = mifa(w, record, last) if name == "mifa" else q_fedavg(w, record)
    assert name != "mifa" or len(last) == 2
    np.testing.assert_allclose(whole.params["w"], w, rtol=1e-9)
    assert [whole.params[key].tolist() for key in list(MODEL)[1:]] == [[0, -np.inf], [1 / 8], 15]
    for k in crash_points(range(whole.calls)):
        killed = run(code, kill=[k], **fields)
        assert (killed.file, killed.trained) == (whole.file, whole.trained)
