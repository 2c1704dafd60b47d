"""The check for a local model in use only warns: neither a script's objects nor its threads make it raise."""

import ast
import gc
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from fedjob.client.after_loop import uses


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
