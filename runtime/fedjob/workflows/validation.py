"""Validation of results.  PURE: each check returns a reason and a message, or None.

A refusal is final for its round: the round continues without the site, if the quorum is still possible.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from ..api import limits
from ..api.endings import EVALUATE_ONLY_HINT
from ..api.result import Absence
from ..model import ParamsType, usable_weight
from ..model.header import Header
from ..model.held import MODEL
from ..model.task_kinds import AT_REST, LEAST_REPORTED, MOST_REPORTED, TaskKind
from ..tensors import int8, model_buffers, precision
from ..tensors.dtypes import FLOATS, ITEM_BYTES
from ..tensors.safetensors import Layout, TensorSpec, difference_between
from ..tensors.tree import Tree, as_sent, blocks, not_finite
from .aggregation import stepped
from .encodings import Encoding

SLACK_BYTES = 1 << 20  # by which the header of a result may be longer


def check_header(header: Header, expected_type: str, base: str, max_examples: int | None) -> Absence | None:
    """Check the header of a result, before its tensors travel.

    expected_type: the job's FULL or DIFF. base: digest of the model that was sent. max_examples: that may
    be stated; None: any finite number.
    """
    if not usable_weight(header.num_examples):
        return Absence("BadWeight", f"num_examples is {header.num_examples}, expected a finite number above 0")
    if max_examples is not None and header.num_examples > max_examples:
        expected = f"expected at most {max_examples} (spec.workflow.maxExamples)"
        return Absence("BadWeight", f"num_examples is {header.num_examples}, {expected}")
    if header.params_type != expected_type:
        return Absence(
            "WrongParamsType",
            f"the update is {header.params_type}, the job exchanges {expected_type} (spec.model.exchange.params)",
        )
    if header.params_type == ParamsType.DIFF and header.base != base:
        return Absence("StaleBase", f"the difference was taken from model {header.base[:12]}, not from {base[:12]}")
    return None


def check_reports(kind: TaskKind, header: Header) -> Absence | None:
    """Check the numbers in a result's meta that its workflow computes with."""
    least, most = LEAST_REPORTED, MOST_REPORTED
    for name in kind.reports:
        value = header.meta.get(name)
        if value == 0 and header.meta.get(AT_REST) is True:
            continue
        if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
            return Absence(
                "BadWeight", f"meta[{name!r}] is {value!a:.40}, expected a number from {least:g} to {most:g}"
            )
    return None


def largest_update(sent: Layout) -> int:
    """Return the largest size of an update of a model, in bytes. The differences of buffers may be float64."""
    return sent.size + SLACK_BYTES + sum(8 * sent.by_name[name].count for name in model_buffers.floats(sent))


def largest_parts(kind: TaskKind, sent: Mapping[str, Layout]) -> dict[str, int]:
    """Return the largest size of each part of a result, in bytes. Only `maxBytes` bounds the other parts.

    kind: of the task. sent: the layouts of its parts. The size of the model bounds an optimizer state that
    was not sent.
    """
    found = {name: largest_update(layout) for name, layout in sent.items()}
    if kind.update and "optimizer_params" not in sent and "params" in sent:
        model = sent["params"]
        numbers = sum(spec.count for spec in model.specs)
        found["optimizer_params"] = limits.OPTIMIZER_BYTES.value * numbers + 4 * model.data_start + SLACK_BYTES
    return found


def check_announced(
    kind: TaskKind, upload: str, parts: Sequence[tuple[str, int]], largest: Mapping[str, int], most: int
) -> Absence | None:
    """Check the parts of an announcement: known names, each once, and sizes within the limits.

    parts: (name, bytes) as announced. largest: from `largest_parts`. most: bytes of all parts together.
    """
    names = [name for name, _ in parts]
    if kind.update and "optimizer_params" in set(names) - set(kind.returns):
        return Absence("Malformed", "this workflow does not average optimizer_params; omit them, or send them as keep")
    if (
        not re.fullmatch(r"[0-9a-f]{32}", upload)
        or len(set(names)) != len(names)
        or not set(names) <= set(kind.returns)
    ):
        expected = f"expected for {kind.name}: {sorted(kind.returns)}, each once"
        return Absence("Malformed", f"{len(names)} parts announced; {expected}")
    for name, size in parts:
        if name in largest and size > largest[name]:
            return Absence(
                "TooLarge",
                f"{name}: {size} bytes announced, expected at most {largest[name]} for the model that was sent",
            )
    if (total := sum(size for _, size in parts)) > most:
        return Absence("TooLarge", f"{total} bytes announced, expected at most {most} (spec.model.exchange.maxBytes)")
    return None


def check_parts(
    kind: TaskKind,
    sent: Mapping[str, Tree],
    got: Mapping[str, Tree],
    non_finite: Mapping[str, Sequence[str]] = MappingProxyType({}),
    params_type: str = ParamsType.FULL,
) -> Absence | None:
    """Check the tensors of a result: complete, with the layout of those that were sent, and finite where these are.

    A constant such as a mask of -inf may be in the initial model, and must return unchanged in every
    update; a difference has none.
    non_finite: parts that were scanned on arrival -> tensors with NaN or infinity. The other parts are read
    here.
    """
    for name in kind.needs:
        if name not in got:
            hint = f"; {EVALUATE_ONLY_HINT}" if kind.trains and not got else ""
            return Absence("NoParams", f"the result has no {name}; send FLModel({name}=…), or skip(reason){hint}")
    for name, tree in sent.items() if kind.update else ():
        form = params_type if name == "params" else ParamsType.FULL
        if name in got and (difference := mismatch(tree.layout, got[name].layout, form)):
            return Absence("WrongShape", f"{name}: {difference}; send the same tensors as received")
        if (
            name in got
            and form == ParamsType.DIFF
            and (bad := int8.first_bad_scale(got[name], tree.layout)) is not None
        ):
            why = "has an int8 scale that is negative, NaN or too large"
            return Absence("NotFinite", f"{name}: {bad!r} {why}; {_odd(name, bad)}")
    for name, tree in got.items() if kind.update else ():
        for odd in non_finite[name] if name in non_finite else not_finite(tree):
            differs = name == "params" and params_type == ParamsType.DIFF
            if differs or name not in sent or not as_sent(tree, sent[name], odd):
                return Absence(
                    "NotFinite",
                    f"{name}: {odd!r} has new NaN or infinite values; {_odd(name, odd)}",
                )
    return None


def check_encoded(encodings: Mapping[str, Encoding], header: Header, got: Mapping[str, Tree]) -> Absence | None:
    """Check the parts of a result that are no weights."""
    for name, encoding in encodings.items():
        if name in got and (why := encoding.problem(got[name], header)):
            return Absence("Malformed", f"{name}: {why}")
    return None


def check_task(kind: TaskKind, names: Sequence[str]) -> Absence | None:
    """Check the names of the parts of a task that a site sends to others."""
    if len(set(names)) < len(names) or not set(names) <= set(kind.sends):
        return Absence("Malformed", f"{len(names)} parts; expected for {kind.name}: {sorted(kind.sends)}, each once")
    return None


def check_sealed_result(
    kind: TaskKind,
    asked: Mapping[str, Any],
    sent: Mapping[str, Tree],
    header: Header,
    got: Mapping[str, Tree],
    params_type: str,
    max_examples: int | None,
) -> Absence | None:
    """Make the server's checks of a result that it cannot read. asked: the task's meta. params_type: the job's."""
    if kind.check and (why := kind.check(asked, header.meta)):
        return Absence("Malformed", why)
    sizes = [(name, tree.layout.size) for name, tree in got.items()]
    largest = largest_parts(kind, {name: tree.layout for name, tree in sent.items()})
    problem = (
        check_header(header, params_type if kind.update else ParamsType.FULL, header.base, max_examples)
        or check_announced(kind, "0" * 32, sizes, largest, limits.PART_BYTES.value)
        or check_reports(kind, header)
        or check_parts(kind, sent, got, params_type=header.params_type)
    )
    if problem or header.params_type != ParamsType.DIFF or "params" not in got.keys() & sent.keys():
        return problem
    return check_step(got["params"], sent["params"], sent["params"])


def mismatch(sent: Layout, got: Layout, params_type: str) -> str:
    """Describe the first tensor of a result that does not fit those sent; "" if all do. A difference may be packed.

    The difference of a buffer may have any floating-point dtype, and a whole buffer a narrower one than was sent,
    as the script may keep it in the dtype of its weights.
    """
    differs = params_type == ParamsType.DIFF
    expected = int8.expected_layout(sent, got) if differs else sent

    def is_free(name: str) -> bool:
        ours, theirs = sent.by_name[name], got.by_name[name]
        fits = differs or ITEM_BYTES[theirs.dtype] < ITEM_BYTES[ours.dtype]
        return theirs.dtype in FLOATS and theirs.shape == ours.shape and fits

    if free := set(filter(is_free, model_buffers.floats(sent) & got.by_name.keys())):
        got = Layout(tuple(expected.by_name[s.name] if s.name in free else s for s in got.specs))
    return difference_between(expected, got)


def check_step(difference: Tree, master: Tree, sent: Tree) -> Absence | None:
    """Apply `check_range` to a difference that has passed `check_parts`. sent: the wire form of `master`.

    Reads the master weights only for tensors that may come near the end of their range.
    """
    floats = [spec for spec in sent.layout.specs if spec.dtype in FLOATS]
    doubtful = tuple(spec for spec in floats if not _stays_in_range(difference, sent, spec))
    return check_range(stepped(master, difference), master, Layout(doubtful)) if doubtful else None


def _stays_in_range(difference: Tree, sent: Tree, spec: TensorSpec) -> bool:
    """Return whether the largest magnitudes alone rule out an overflow. The master weights are within the range."""
    theirs = difference.layout.by_name[spec.name]
    if int8.looks_packed(theirs):
        step = int8.bound_packed(difference, theirs)
    else:
        step = max((precision.peak(difference.read(theirs, *block)) for block in blocks(theirs)), default=0.0)
    most = precision.largest(spec.dtype)
    if most + step == most:  # in bfloat16 and float32, this holds for any step below 10^22
        return True
    # Half of the range leaves room for what rounding has taken from the master weights.
    return all(precision.peak(sent.read(spec, *block)) + step <= most / 2 for block in blocks(spec))


def check_range(weights: Tree, master: Tree, sent: Layout) -> Absence | None:
    """Check that the sum of `master` and a difference fits the dtypes in which it is sent."""
    if bad := precision.first_beyond(weights, master, sent):
        why = "exceeds the range of its dtype once the difference is added; training has diverged"
        return Absence("NotFinite", f"params: {bad!r} {why}")
    return None


def check_held(kind: TaskKind, header: Header, most: int) -> Absence | None:
    """Check the files that a result names. most: bytes of each."""
    if kind.holds and MODEL not in header.held:
        return Absence("NoParams", "the result has no params; send FLModel(params=…), or skip(reason)")
    for held in header.held.values():
        if held.size > most:
            return Absence("TooLarge", f"{held.size} bytes, expected at most {most} (spec.model.exchange.maxBytes)")
    return None


def _odd(part: str, tensor: str) -> str:
    """Return the two possible causes of a non-finite tensor, and a fix for the second."""
    out = (
        f"exclude it with '!{tensor}' in spec.model.exchange.include" if part == "params" else f"leave it out of {part}"
    )
    return f"training has diverged, or the tensor is a constant that differs between sites: then {out}"
