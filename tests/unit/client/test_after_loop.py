"""The check for a local model in use finds reads after the loop, and nothing else. No script makes it raise."""

import ast
import gc
import runpy
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from fedjob.client.after_loop import uses


class JudgedError(Exception):
    """Ends a script with the verdict, so that the code after its loop need not be able to run."""


def judge(model):
    raise JudgedError(uses(model))


BEFORE = """
from types import SimpleNamespace
w = {"weight": 1}
alias = w
trainer = SimpleNamespace(model=w, log=SimpleNamespace())
def evaluate():
    return print(w)
def reload():
    global w
    w = load()
    print(w)
def release():
    global w
    del w
def restore(model, path):
    model.load_state_dict(path)
def restore_global():
    fedjob.load(w, path)
def score(model):
    metric.update(model)
def read_attribute(options):
    return options.w
"""
LOOP = "while True:\n    judge(w)\n"


@pytest.fixture
def is_warned(tmp_path):
    def run(code):
        (tmp_path / "train.py").write_text(BEFORE + code)
        with pytest.raises(JudgedError) as verdict:
            runpy.run_path(str(tmp_path / "train.py"), {"judge": judge})
        return verdict.value.args[0]

    return run


NO_READS = [
    "del w",
    "del w, alias, trainer",
    "del w['weight']",
    "del trainer.model",
    "w = None",
    "w = load(); print(w)",
    "w: dict = load(); print(w)",
    "x, (w, y) = load(); print(w)",
    "print(w := load(), w)",
    "for w in models: print(w)",
    "with open(path) as w: w.write(text)",
    "import weights as w; print(w)",
    "from weights import w; print(w)",
    "try: pass\nexcept OSError as w: print(w)",
    "match found:\n case [w]: print(w)",
    "class w: pass\nprint(w)",
    "def w(): pass\nw()",
    "if final: w = load()\nelse: w = None\nprint(w)",
    "if final: w = load()\nprint(w)",
    "print([w for w in models], {w: 1 for w in models})",
    "print(lambda w: w)",
    "def show(w): print(w)\nshow(1)",
    "def show():\n w = 1\n print(w)\nshow()",
    "def show(): show()\nshow()",
    "def never_called(): print(w)",
    "def show(): print(w)\nw = load()\nshow()",
    "def later():\n global w\n w = load()\nlater()\nprint(w)",
    "w = load(); evaluate()",
    "reload(); print(w)",
    "release()",
    "read_attribute(options)",
    "print(options.w, w=1)",
    "trainer.log.info('done'); trainer.done = True",
    "fedjob.load(w, path); print(w, alias); evaluate()",
    "fedjob.load(model=w, path=path); print(w)",
    "fedjob.load(path=path, model=w); print(w)",
    "fedjob.load(trainer.model, path); trainer.test()",
    "w.load_state_dict(final); print(w)",
    "w.update(final); print(w)",
    "w['weight'][:] = final; print(w)",
    "trainer.model = load(); trainer.test()",
    "trainer.load(path); trainer.test()",
    "w.eval(); fedjob.load(w, path); print(w)",
    "w.to('cpu').eval(); del w",
    "w.cpu().load_state_dict(final); print(w)",
    "for name in w: w[name] = final[name]\nprint(w)",
    "restore(w, path); print(w)",
    "restore_global(); print(w)",
    "raise SystemExit\nprint(w)",
    "sys.exit(0)\nprint(w)",
]
READS = [
    "print(w)",
    "print(w['weight'])",
    "w.save(path)",
    "print(w); del w",
    "del w; print(alias)",
    "w = convert(w)",
    "w = w.cpu()",
    "w += 1",
    "w['weight'] *= 2",
    "results[w['weight']] = 1",
    "for w in w.values(): pass",
    "print([w for w in w])",
    "print([w[name] for name in names])",
    "print([w for w in models], w)",
    "print(lambda: w)",
    "print(lambda w=w: w)",
    "def show(): print(w)\nshow()",
    "def show(w): pass\nshow(1)\nprint(w)",
    "class Other:\n w = 1\nprint(w)",
    "if skip: w = None\nelse: print(w)",
    "if skip:\n del w\n raise SystemExit\nprint(w)",
    "else: print(w)",
    "evaluate()",
    "trainer.test()",
    "print(trainer.model)",
    "trainer.done = True; trainer.test()",
    "w.name = 'final'; print(w)",
    "w['classes'] = names; print(w)",
    "other.load_state_dict(w)",
    "w.eval(); print(w)",
    "print(w.cpu())",
    "trainer.train()",
    "for name in w: print(w[name])",
    "restore(other, path); print(w)",
    "score(w)",
    "fedjob.load(other, path); print(w)",
    "print(w); fedjob.load(w, path)",
]


@pytest.mark.parametrize("after", NO_READS)
def test_a_mention_that_does_not_read_the_local_model_is_no_use(is_warned, after):
    assert not is_warned(LOOP + after)


@pytest.mark.parametrize("after", READS)
def test_a_read_of_the_local_model_is_a_use(is_warned, after):
    assert is_warned(LOOP + after)


@pytest.mark.parametrize(
    ("code", "warned"),
    [
        ("if w:\n{loop}else:\n print(w)", False),
        ("try:\n{loop}except OSError:\n print(w)", False),
        ("try:\n{loop}except OSError:\n pass\nelse:\n print(w)", True),
        ("try:\n{loop}finally:\n print(w)", True),
        ("def train(w):\n{loop}train(\n w,\n)", False),
        ("def train(w):\n{loop}train(w)\nprint(w)", True),
        ("def train(w):\n{loop} return w\ntrain(w)", True),
        ("def train(w):\n{loop} return load()\nw = train(w)\nprint(w)", False),
        ("def train(w):\n{loop} del w\ntrain(w)\nprint(w)", True),
        ("def train():\n global w\n{loop} w = load()\ntrain()\nprint(w)", False),
        ("def train(w):\n{loop} fedjob.load(w, path)\ntrain(w)\nprint(w)", False),
        ("def train():\n{loop}if train():\n print(w)", True),
        ("def train():\n{loop}def main():\n if w:\n  return train()\n print(w)\nmain()", False),
    ],
)
def test_only_code_that_runs_after_the_loop_counts(is_warned, code, warned):
    assert is_warned(code.format(loop=textwrap.indent(LOOP, " "))) == warned


def script(model, used_later):
    for _ in range(1):
        found = uses(model)
    return found, used_later


@pytest.fixture
def while_parsing():
    """Run a function inside `ast.parse`, as a finalizer does. Python 3.11.5 to 3.11.7 then share one depth counter."""
    threshold, callbacks = gc.get_threshold(), gc.callbacks[:]
    gc.set_threshold(50, 10**6, 10**6)
    yield lambda function: gc.callbacks.append(lambda *_: sys._getframe(1).f_code is ast.parse.__code__ and function())
    gc.callbacks[:] = callbacks
    gc.set_threshold(*threshold)


def test_sites_that_are_threads_of_one_process_are_each_judged(while_parsing):
    together = threading.Barrier(2)

    def site(model):
        together.wait()
        return script(model, model)[0]

    while_parsing(lambda: time.sleep(0.001))
    with ThreadPoolExecutor(2) as sites:
        assert list(sites.map(site, [object(), object()])) == [True, True]


def test_other_code_that_parses_meanwhile_does_not_fail_the_script(while_parsing):
    def parse(frames=20):  # far down the stack, so that the two depths cannot be equal by chance
        return parse(frames - 1) if frames else ast.parse("0")

    while_parsing(parse)
    assert script(model := object(), model)[1] is model


class Unbound:
    """Like a web framework's proxy outside a request."""

    def __getattribute__(self, name):
        raise RuntimeError("not bound")


@pytest.mark.parametrize("make", [Unbound, lambda: SimpleNamespace(_modules=["a list"])], ids=["proxy", "list"])
def test_an_object_that_cannot_be_inspected_neither_fails_the_script_nor_hides_the_model(make):
    model = object()
    assert script(model, SimpleNamespace(first=make(), second=model))[0]
    assert not script(model, make())[0]
