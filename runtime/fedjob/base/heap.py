"""A scan of the heap that is safe while other threads run."""

from __future__ import annotations

import gc
from itertools import chain, compress, repeat, starmap
from typing import Any


def find_instances(cls: type) -> list[Any]:
    """Return the objects of a class and its subclasses that the garbage collector tracks, except frozen ones.

    `gc.get_objects` also returns the tuples that other threads are still filling. As long as its list refers to such a
    tuple, that thread fails with SystemError when it resizes the tuple. Threads switch only between bytecodes, so the
    three steps below are lazy iterators of C functions, and a single call runs them all.
    """
    objects: list[Any] = []
    found: list[Any] = []
    # Unlike `isinstance` and `issubclass`, this calls no Python code of a proxy or a metaclass.
    is_instance = map(type.__subclasscheck__, repeat(cls), map(type, objects))

    collect = map(objects.extend, starmap(gc.get_objects, [()]))
    select = map(found.append, compress(objects, is_instance))
    release = map(list.clear, [objects])
    any(chain(collect, select, release))  # every step yields None
    return found
