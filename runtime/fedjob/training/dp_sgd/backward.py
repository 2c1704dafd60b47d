"""A backward pass in Python, for forks on a machine with an accelerator.

There, PyTorch's engine starts a thread for each device, and from then on refuses to run in a fork, even on the CPU.
The nodes of the graph still work, so this engine only calls them, in the same order and with the same hooks.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import torch
from torch.autograd.function import BackwardCFunction
from torch.autograd.graph import get_gradient_edge

Gradients = tuple[torch.Tensor | None, ...]
_HOOKS = "fedjob.hooks"  # in a node's metadata: the hooks of each tensor that it has computed, by position


def replace_engine() -> None:
    """Use this module's engine for the rest of the process."""
    register_hook: Any = torch.Tensor.register_hook

    def register_visibly(tensor: Any, hook: Any) -> Any:
        handle = register_hook(tensor, hook)
        if tensor.grad_fn is not None:
            tensor.grad_fn.metadata.setdefault(_HOOKS, {})[tensor.output_nr] = tensor._backward_hooks
        return handle

    register_visibly.__name__ = register_hook.__name__  # `LossWatch` records it
    torch.Tensor.register_hook = register_visibly  # type: ignore[method-assign]
    torch.autograd.Variable._execution_engine = Engine()  # type: ignore[assignment]


class Engine:
    """The part of PyTorch's engine that `backward`, `autograd.grad`, `torch.func` and checkpoints use."""

    def is_checkpoint_valid(self) -> bool:
        """Allow a backward pass within another."""
        return True

    def run_backward(
        self,
        outputs: Sequence[torch.Tensor],
        gradients: Gradients,
        _keep_graph: bool,
        create_graph: bool,
        inputs: Sequence[torch.Tensor],
        *_: object,
        accumulate_grad: bool,
        **__: object,
    ) -> Gradients:
        """Return the gradients of the inputs. accumulate_grad: add them to `grad`; without inputs, for every leaf."""
        roots = [get_gradient_edge(each)[:2] for each in outputs]
        wanted = [get_gradient_edge(each)[:2] for each in inputs]
        order = list(_sort_nodes(node for node, _ in roots))
        targets = {node for node, _ in wanted}
        needed = _find_paths(order, targets) if targets else set(order)
        if accumulate_grad:
            needed |= targets

        sums: defaultdict[Any, dict[int, torch.Tensor]] = defaultdict(dict)
        found = {}
        with torch.set_grad_enabled(create_graph):
            _add_gradients(sums, roots, gradients)
            for node in filter((needed | targets).__contains__, order):
                incoming = _run_tensor_hooks(node, sums.pop(node, {}))
                if node in targets:
                    found[node] = incoming
                if node in needed:
                    _add_gradients(sums, node.next_functions, _run_node(node, incoming))
        return tuple(found[node][position] if node in found else None for node, position in wanted)


def _sort_nodes(roots: Iterable[Any]) -> Iterator[Any]:
    """Yield each node after all that feed it, and otherwise the latest first, which Opacus relies on."""
    starts = set(roots)
    waiting: Counter[Any] = Counter()
    left = list(starts)
    while left:
        for successor in _list_successors(left.pop()):
            if successor not in waiting and successor not in starts:
                left.append(successor)
            waiting[successor] += 1

    ready = sorted(_prioritize(node) for node in starts if not waiting[node])
    while ready:
        node = heapq.heappop(ready)[-1]
        yield node
        for successor in _list_successors(node):
            waiting[successor] -= 1
            if not waiting[successor]:
                heapq.heappush(ready, _prioritize(successor))


def _prioritize(node: Any) -> tuple[int, int, Any]:
    return -node._sequence_nr(), id(node), node


def _list_successors(node: Any) -> list[Any]:
    return [successor for successor, _ in node.next_functions if successor is not None]


def _find_paths(order: list[Any], targets: set[Any]) -> set[Any]:
    """Return the nodes whose gradients flow into a target."""
    found: set[Any] = set()
    for node in reversed(order):
        if any(successor in targets or successor in found for successor in _list_successors(node)):
            found.add(node)
    return found


def _add_gradients(sums: dict[Any, dict[int, torch.Tensor]], edges: Sequence[Any], gradients: Gradients) -> None:
    """Pass gradients along edges. A node leaves it to the engine to undo broadcasting and type promotion."""
    for (node, position), gradient in zip(edges, gradients, strict=True):
        if node is None or gradient is None:
            continue
        expected = node._input_metadata[position]
        summed = gradient if list(gradient.shape) == expected.shape else gradient.sum_to_size(expected.shape)
        term = summed.to(expected.dtype)
        earlier = sums[node].get(position)
        sums[node][position] = term if earlier is None else earlier + term


def _run_tensor_hooks(node: Any, sums: dict[int, torch.Tensor]) -> Gradients:
    is_leaf = type(node).__name__ == "AccumulateGrad"
    hooks = {0: node.variable._backward_hooks or {}} if is_leaf else node.metadata.get(_HOOKS, {})
    positions = range(len(node._input_metadata))
    return tuple(_apply_hooks(hooks.get(at, {}).values(), sums.get(at)) for at in positions)


def _run_node(node: Any, incoming: Gradients) -> Gradients:
    """Return a gradient for each of a node's edges."""
    incoming = _apply_hooks(_list_hooks(node.register_prehook), incoming)
    is_custom = isinstance(node, BackwardCFunction)
    outgoing = _run_custom_function(node, incoming) if is_custom else _as_tuple(node(*incoming))
    return tuple(_apply_hooks(_list_hooks(node.register_hook), outgoing, incoming))


def _run_custom_function(node: Any, incoming: Gradients) -> Gradients:
    """Its `backward` expects zeros in place of None, and has a result for every argument, not only for tensors."""
    filled = [
        torch.zeros(expected.shape, dtype=expected.dtype, device="cpu") if gradient is None else gradient
        for gradient, expected in zip(incoming, node._input_metadata, strict=True)
    ]
    results = _as_tuple(node.apply(*filled))
    required = (result for result, is_needed in zip(results, node.needs_input_grad, strict=False) if is_needed)
    return tuple(None if successor is None else next(required) for successor, _ in node.next_functions)


def _list_hooks(register: Callable[..., Any]) -> list[Any]:
    """Return a node's hooks, which only the handle of a further one reveals."""
    handle = register(lambda *_: None)
    handle.remove()
    return list(handle.hooks_dict_ref().values())


def _apply_hooks(hooks: Iterable[Any], value: Any, *context: Any) -> Any:
    for hook in list(hooks):
        if (replacement := hook(value, *context)) is not None:
            value = replacement
    return value


def _as_tuple(results: Any) -> Gradients:
    return results if isinstance(results, tuple) else (results,)
