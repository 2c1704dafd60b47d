"""Skeletons: the structure of a tensor tree as JSON, for what safetensors cannot express.  PURE

A skeleton holds nesting, order, Python values and the form of each tensor. Each node has exactly one of
these keys:

    d   dict: [[key, node], …]
    l   list: [node, …]
    t   tuple: [node, …]; with `n` for a named tuple: [class, field, …]
    v   a value without tensors
    x   the name of a tensor, with
        f   its form: torch, numpy, int, float or scalar; "" if unknown
        s   the tensor with which it shares memory, if any
        o   its own dtype, if the file stores it in another
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from . import named_tuples

Node = Mapping[str, Any]
_BESIDE = ("f", "s", "o", "n")


def plain(names: Collection[str]) -> Node:
    """Return the skeleton that a file without one stands for: a flat dict."""
    return {"d": [[name, {"x": name, "f": ""}] for name in names]}


def is_plain(node: Node) -> bool:
    """Return whether a file can omit this skeleton because it is a flat dict."""
    children = node.get("d")
    return children is not None and all(child == {"x": key, "f": ""} for key, child in children)


def leaves(node: Node) -> Iterator[Node]:
    """Yield each tensor's node. Raises ValueError, TypeError, KeyError or AttributeError for an invalid skeleton."""
    (kind,) = node.keys() - _BESIDE
    value = node[kind]
    if kind == "x":
        hash((value, node["f"], node.get("s"), node.get("o")))
        yield node
    elif kind in ("l", "t"):
        if "n" in node and ([type(part) for part in node["n"]] != [str] * (len(value) + 1) or kind != "t"):
            raise ValueError("a named tuple needs a class and one name per field")
        for child in value:
            yield from leaves(child)
    elif kind == "d":
        for key, child in value:
            hash(key)
            yield from leaves(child)
    elif kind != "v":
        raise ValueError(f"unknown kind of node {kind!r}")


def assemble(node: Node, tensor: Callable[[str], Any]) -> Any:
    """Build the tree, with `tensor(name)` for each tensor. Raises CodecError for an unknown named-tuple class."""
    if "d" in node:
        return {key: assemble(child, tensor) for key, child in node["d"]}
    if "l" in node:
        return [assemble(child, tensor) for child in node["l"]]
    if "t" in node:
        values = tuple(assemble(child, tensor) for child in node["t"])
        return named_tuples.made(node["n"][0], node["n"][1:], values) if "n" in node else values
    return tensor(node["x"]) if "x" in node else node["v"]


def pruned(node: Node, kept: Collection[str], own: Mapping[str, str]) -> Node | None:
    """Return the skeleton of the kept tensors, without containers that end up empty; None if nothing remains.

    own: name -> own dtype to record; existing records are replaced.
    """
    if "x" in node:
        if (name := node["x"]) not in kept:
            return None
        shared = {"s": node["s"]} if node.get("s") in kept else {}
        return {"x": name, "f": node["f"], **shared, **({"o": own[name]} if name in own else {})}
    if "v" in node:
        return node
    ((kind, children),) = ((k, v) for k, v in node.items() if k not in _BESIDE)
    beside = {"n": node["n"]} if "n" in node else {}
    if kind == "d":
        left: list[Any] = [[key, child] for key, old in children if (child := pruned(old, kept, own)) is not None]
    else:  # positions in a list are meaningful: removed items become None
        found = [pruned(child, kept, own) for child in children]
        left = [{"v": None} if child is None else child for child in found] if any(found) else []
    return {kind: left, **beside} if left or not children else None
