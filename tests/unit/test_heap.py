"""A scan of the heap finds the instances of a class, and disturbs nothing else in the process."""

import sys
import threading
from queue import Queue

from fedjob.base.heap import find_instances


class Layer:
    """The class to find."""


class Dense(Layer):
    """A subclass."""


class Proxy:
    """Passes for a Layer with `isinstance`."""

    @property
    def __class__(self):
        return Layer


def test_it_finds_instances_of_subclasses_and_no_proxy():
    layer, dense, _proxy = Layer(), Dense(), Proxy()
    assert set(find_instances(Layer)) == {layer, dense}


def test_another_thread_can_finish_a_tuple_at_any_point_of_a_scan():
    is_filling, goes_on, errors = Queue(), Queue(), []

    def wait_for_item():
        is_filling.put(True)
        yield goes_on.get()

    def build_tuples():
        while True:
            try:
                if tuple(wait_for_item()) == (False,):
                    return
            except SystemError as e:
                errors.append(e)

    def switch_threads(*_event):
        goes_on.put(True)
        is_filling.get()

    builder = threading.Thread(target=build_tuples, daemon=True)
    builder.start()
    is_filling.get()
    sys.setprofile(switch_threads)
    try:
        find_instances(Layer)
    finally:
        sys.setprofile(None)
        goes_on.put(False)
        builder.join()
    assert errors == []
