"""A custom workflow that imports the job's other files and installed packages."""

import json
import sys
from pathlib import Path

import numpy as np
import pytest
from typer.testing import CliRunner

from fedjob import FLModel, testing
from fedjob.api import Custom, CustomAggregator, Median, Privacy
from fedjob.base.failure import Failure
from fedjob.cli.commands import app
from fedjob.errors import JobFailed
from fedjob.workflows.legacy import upgrade_custom
from fedjob.workflows.state_codec import Packer, Unpacker
from harness.sources import ROOT

HEAD = """from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Train
"""
RULE = """
from fedjob.workflows.aggregation import combine
def aggregate(model, updates, options):
    step = {}
    return combine(lambda w: w + step, model)
"""
COUNTING = "seen = []\ndef count():\n    seen.append(1)\n    return len(seen)\n"
LOOP = """
def rounds(peers, state, workflow, options):
    step = 0
    for t in range(state.round, workflow.rounds):
        step += 1
        peers.ask_all(peers.clients, Train(round=t, params=state.model)).all()
        state = State(t + 1, combine(lambda w: w + step, state.model))
        yield state
"""
COUNTER = "class Counter:\n    n = 0\n    def __call__(self):\n        self.n += 1\n        return self.n\n"
CLOSURE = (
    "def make():\n    n = 0\n    def count():\n        nonlocal n\n        n += 1\n        return n\n    return count\n"
)
GLOBAL = "def count():\n    global n\n    n = globals().get('n', 0) + 1\n    return n\n"
PACKAGE = "installed/acme_rules.py"
# Each adds 1, 2 and 3 to the model, and keeps its count somewhere else.
STATEFUL = {
    "sibling": {"flow.py": "import helper" + RULE.format("helper.count()"), "helper.py": COUNTING},
    "late-import": {"flow.py": RULE.format("0; from lib.helper import count; step = count()"), "lib/helper.py": COUNTING},
    "relative": {
        "algo/flow.py": "from . import a\nimport b" + RULE.format("a.count() * b.ONE"),
        "algo/a.py": "from ..lib import *",
        "algo/b.py": "\ufeffONE = 1\r\n",
        "lib/__init__.py": "from .helper import count",
        "lib/helper.py": COUNTING,
    },
    "global": {"flow.py": "from helper import count" + RULE.format("count()"), "helper.py": GLOBAL},
    "object": {"flow.py": "import helper\ncount = helper.Counter()" + RULE.format("count()"), "helper.py": COUNTER},
    "loop-of-sibling": {"flow.py": "from helper import State, start, rounds as server", "helper.py": HEAD + LOOP},
    "loop-of-package": {"flow.py": "from acme_rules import State, start, rounds as server", PACKAGE: HEAD + LOOP},
    "object-of-package": {"flow.py": "from acme_rules import Counter\nc = Counter()" + RULE.format("c()"), PACKAGE: COUNTER},
    "closure-of-package": {"flow.py": "import acme_rules\nc = acme_rules.make()" + RULE.format("c()"), PACKAGE: CLOSURE},
}  # fmt: skip


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "installed").mkdir()
    monkeypatch.syspath_prepend(tmp_path / "installed")
    yield
    sys.modules.pop("acme_rules", None)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text, encoding="utf-8")


def train(given):
    return FLModel(params={"w": given.params["w"] + given.meta.get("step", 0)}, meta={"num_examples": 1})


def run(files, kill=None, kind=Custom, size=1, **options):
    write(files)
    faults = testing.Faults(kill_before=frozenset({kill}))
    workflow = kind(file=next(iter(files)), rounds=3)
    return testing.run(workflow, {"w": np.zeros(size)}, {"a": train}, faults=faults, **options)


@pytest.mark.integration
@pytest.mark.sample(2)
@pytest.mark.parametrize("files", STATEFUL.values(), ids=STATEFUL)
def test_state_in_other_files_survives_a_restart(files):
    whole = run(files)
    assert (whole.params["w"].tolist(), list(whole.warnings)) == ([6], [])
    for kill in range(1, whole.calls, 3):
        assert run(files, kill).params["w"].tolist() == [6]


@pytest.mark.parametrize(
    ("setup", "step"),
    [
        ("import random\nthing = random.Random(0)", "thing.random()"),
        ("from array import array\nthing = array('i')", "thing.append(1) or len(thing)"),
        ("import acme_rules\nthing = acme_rules.Counter()", "thing()"),
    ],
)
def test_a_packages_object_that_cannot_be_saved_fails_a_restart(setup, step):
    files = {"flow.py": setup + RULE.format(step), PACKAGE: COUNTER}
    whole = run(files)
    assert [each.reason for each in whole.warnings] == ["StateNotSaved"]
    with pytest.raises(JobFailed, match=r"cannot resume: .*thing"):
        run(files, whole.calls * 2 // 3)


def test_objects_that_do_not_change_cause_no_warning():
    setup = "import logging, threading\nfrom scipy.stats import norm, trim_mean\n"
    setup += "with open('flow.py') as file: text = file.read()\n"
    setup += "log, lock, normal = logging.getLogger('x'), threading.Lock(), norm(0, 2)"
    result = run({"flow.py": setup + RULE.format("log.debug('x') or norm.cdf(0) + normal.cdf(0) + trim_mean([1], 0)")})
    assert (result.params["w"].tolist(), list(result.warnings)) == ([6], [])


def test_a_loop_that_cannot_be_resumed_is_rejected():
    flow = HEAD + "import helper\ndef server(*arguments):\n    yield from helper.rounds(*arguments)"
    with pytest.raises(JobFailed, match=r"would lose the variables of rounds\(\); import"):
        run({"flow.py": flow, "helper.py": HEAD + LOOP})


def test_an_error_names_the_sibling_and_its_line():
    with pytest.raises(JobFailed, match=r"helper\.py:2: ZeroDivisionError"):
        run({"flow.py": "import helper", "helper.py": "\n1 / 0"})


def test_a_file_of_the_job_does_not_replace_the_standard_library():
    files = {"flow.py": "import statistics" + RULE.format("statistics.mean([1, 3])"), "statistics.py": "1 / 0"}
    assert run(files).params["w"].tolist() == [6]


@pytest.mark.integration
def test_a_round_with_other_tasks_after_a_restart_never_takes_the_earlier_answers():
    flow = """import random
def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        step = random.randrange(10**9)
        updates = peers.ask_all(peers.clients, Train(round=t, params=state.model, meta={"step": step})).all()
        state = State(t + 1, combine(lambda w: w - step + 1, mean(updates, "params")))
        yield state
"""
    whole = run({"flow.py": HEAD + flow})
    assert not whole.warnings
    outcomes = set()
    for kill in range(whole.calls):
        try:
            outcomes.add(run({"flow.py": HEAD + flow}, kill).params["w"].item())
        except JobFailed as e:
            outcomes.add(e.reason)
    assert outcomes == {3, "WorkflowFailed"}


def test_validate_reports_missing_packages_and_syntax_errors():
    spec = (
        "{workflow: {type: Custom, file: flow.py, rounds: 1}, trainer: {command: [python, t.py]}, sites: [{name: a}]}"
    )
    job = f"apiVersion: fedjob.dev/v1alpha1\nkind: FederatedJob\nmetadata: {{name: j}}\nspec: {spec}"
    helper = "import time\ndef used(): return time.time()"
    write({"job.yaml": job, "t.py": "", "flow.py": "from helper import used\nimport absent", "helper.py": helper})
    done = CliRunner().invoke(app, ["validate", "job.yaml"])
    (package,) = done.stderr.splitlines()
    assert done.exit_code == 0
    assert package.startswith("warning: flow.py:2: imports absent")
    write({"helper.py": "def"})
    done = CliRunner().invoke(app, ["validate", "job.yaml"])
    assert (done.exit_code, done.stderr) == (2, "helper.py:1: SyntaxError: invalid syntax\n")


@pytest.mark.security
def test_a_custom_aggregator_reads_only_noised_updates():
    flow = "def aggregate(model, updates, options):\n    return updates[0].parts['params']"
    noise = {"unit": "Site", "epsilon": 1, "delta": 1e-5, "clip": 1}
    privacy = Privacy.model_validate({"differential": noise})
    result = run({"flow.py": flow}, kind=CustomAggregator, size=20_000, privacy=privacy)
    built_in = testing.run(Median(rounds=3), {"w": np.zeros(20_000)}, {"a": train}, privacy=privacy)
    assert result.params["w"].std() == pytest.approx(built_in.params["w"].std(), rel=0.1)
    assert result.params["w"].std() > 1


def test_a_custom_aggregator_cannot_bring_code_for_the_sites():
    with pytest.raises(JobFailed, match="defines client, expected only aggregate"):
        run({"flow.py": RULE.format(1) + "def client(peers, options): pass"}, kind=CustomAggregator)


def test_a_checkpoint_may_name_a_module_that_has_moved():
    value = {"named": [Failure("Lost", "fedjob.failure")]}
    text = json.dumps({"state": Packer({}).pack(value, "x")}).replace("fedjob.base.failure", "fedjob.failure")
    upgraded = upgrade_custom({"fedjob_values": json.loads(text)}, None)
    assert Unpacker({}, []).unpack(upgraded["fedjob_values"]["state"]) == value


def test_the_guides_rule_on_whole_tensors_equals_the_median():
    page = (ROOT / "docs/guides/data-scientist/workflows/custom.md").read_text(encoding="utf-8")
    write({"flow.py": next(block for block in page.split("```") if "np.median" in block).removeprefix("python")})
    model = {"fc.weight": np.zeros((2, 3), np.float32), "steps": np.array(0)}

    def site(step):
        return lambda given: FLModel(
            params={k: np.asarray(v + step) for k, v in given.params.items()}, meta={"num_examples": 1}
        )

    result = testing.run(CustomAggregator(file="flow.py", rounds=2), model, {"a": site(1), "b": site(2), "c": site(9)})
    assert (result.params["fc.weight"].tolist(), result.params["steps"]) == ([[4] * 3] * 2, 4)
