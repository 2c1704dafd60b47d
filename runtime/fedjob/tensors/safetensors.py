"""Trees of tensors as safetensors files, streamed directly from and into tensor memory.  PURE

Theory of operation
-------------------
Tensors are always one safetensors file, on the wire and on disk::

    8 bytes little-endian N | N bytes JSON header | data
                              name -> {dtype, shape, data_offsets}

so any safetensors reader, in any language, can load a final model.

`__metadata__.fedjob` holds what safetensors cannot express (nesting, order, Python numbers, torch or numpy)
as JSON text: the *skeleton*, which is the tree with each tensor replaced by its name (`structure`). A file
without a skeleton is a flat dict. The skeleton also records a tensor's *own* dtype, the one in the script,
where the file stores another; if the own dtype is wider, `Decoder` returns the tensor in that one.

Tensors are never copied as a whole. `Encoder.read` returns slices of live tensors, gathered if they are not
contiguous and staged if they are on a GPU; `Decoder.write` copies incoming bytes to their final place, or
there through `staging`.
Tensors that share memory (tied weights) are stored under each name, so that every reader finds them. At the
receiver, torch tensors share memory again if their values are still equal. `ties` sends their data once.
"""

from __future__ import annotations

import bisect
import copy
import json
import math
import re
import struct
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache, partial
from itertools import groupby
from typing import Any

import numpy as np

from ..api import limits
from ..errors import CodecError, FedJobError
from . import named_tuples, staging, structure, torch_module, unsupported
from .buffers import Leaf, plain_bytes, where
from .buffers import leaf as leaf_of
from .conversion import widened
from .dtypes import FLOATS, ITEM_BYTES, NAMES, Bytes, numpy_dtype

if sys.byteorder != "little":  # safetensors is little-endian, as is all hardware for training
    raise ImportError("fedjob supports only little-endian machines")


MAX_HEADER_BYTES = limits.FILE_HEADER.value
_SMALL_HEADER_BYTES = 64 << 10
_LARGE_HEADER_BYTES = 4 << 20  # about 20,000 tensors; no cache keeps a larger header
_LARGE_SKELETON_CHARACTERS = _LARGE_HEADER_BYTES // 2
_SURROGATE = re.compile("[\ud800-\udfff]")
_WIDEN_ELEMENTS = 1 << 18  # 1 MiB of scratch: 7 GiB/s of bfloat16 (measured)
# Most brackets, and most colons, in a header per tensor: 3 and 4 for its entry, the rest for its place in the skeleton.
_MARKS_A_TENSOR = 6
_BUFFERS = "fedjob_buffers"  # in the metadata: the positions of the marked tensors in the header
_TIES = "fedjob_ties"  # in the metadata: "2=0" if the third tensor in the header has the data of the first
_DESCRIPTION, _ORIGIN = "fedjob_description", "fedjob_origin"
TORCH = "pt"
_FRAMEWORKS = (TORCH, "np", "flax", "jax", "tf", "mlx")  # values of `format` in use
Chosen = Callable[[str], bool]  # whether the tensor of this name is sent
_WITHOUT_TENSOR = (type(None), str, bool)
_NUMERIC = frozenset({"int", "float", "scalar"})  # forms of a single number, stored as a 0-dimensional tensor


@dataclass(frozen=True, slots=True)
class TensorSpec:
    """One tensor of a file. `start` and `stop` are byte offsets in the data section."""

    name: str
    dtype: str
    shape: tuple[int, ...]
    start: int
    stop: int

    @property
    def count(self) -> int:
        """Number of elements."""
        return math.prod(self.shape)


@dataclass(frozen=True)
class Layout:
    """The header of a file.

    specs: the tensors in tree order. skeleton: JSON text, or "" for a flat dict.
    framework: `format` in the metadata, such as "pt" for torch tensors; "" if unknown.
    buffers: tensors that are marked as buffers, since their names do not show it; see `model_buffers`.
    description: of an initial or final model, as JSON; see `model.description`.
    origin: of an update that stays at the sites, as JSON; see `workflows.decentralized.origin`.
    ties: of a packed file: each name that has no data, with the name whose data it has; see `ties`.
    """

    specs: tuple[TensorSpec, ...]
    skeleton: str = ""
    framework: str = ""
    buffers: frozenset[str] = frozenset()
    description: str = ""
    origin: str = ""
    ties: tuple[tuple[str, str], ...] = ()

    @cached_property
    def header(self) -> bytes:
        """Length prefix and JSON header, padded with spaces so that the data starts at a multiple of 8 bytes."""
        places = " ".join(str(at) for at, s in enumerate(self.specs) if s.name in self.buffers)
        metadata = {"format": self.framework, "fedjob": self.skeleton, _BUFFERS: places, _DESCRIPTION: self.description}
        positions = {s.name: at for at, s in enumerate(self.specs)}
        ties = " ".join(f"{positions[name]}={positions[first]}" for name, first in self.ties)
        said = {key: value for key, value in (metadata | {_ORIGIN: self.origin, _TIES: ties}).items() if value}
        entries: dict[str, Any] = {"__metadata__": said} if said else {}
        for s in self.specs:
            entries[s.name] = {"dtype": s.dtype, "shape": list(s.shape), "data_offsets": [s.start, s.stop]}
        text = json.dumps(entries, separators=(",", ":"), ensure_ascii=False).encode()
        text += b" " * (-len(text) % 8)
        return struct.pack("<Q", len(text)) + text

    @property
    def data_start(self) -> int:
        """Offset of the data section in the file, in bytes."""
        return len(self.header)

    @cached_property
    def data_order(self) -> tuple[TensorSpec, ...]:
        """The specs in the order of their bytes."""
        return tuple(sorted(self.specs, key=lambda s: (s.start, s.stop)))

    @property
    def size(self) -> int:
        """Size of the file, in bytes."""
        return self.data_start + self.data_size

    @cached_property
    def data_size(self) -> int:
        """Size of the data section, in bytes."""
        return max((s.stop for s in self.specs), default=0)

    @cached_property
    def _ends(self) -> list[int]:
        return [s.stop for s in self.data_order]

    def overlapping(self, start: int, stop: int) -> Iterator[tuple[TensorSpec, int, int]]:
        """Yield each tensor with bytes in [start, stop) of the file, and the range of those bytes within the tensor."""
        a, b = start - self.data_start, stop - self.data_start
        for i in range(bisect.bisect_right(self._ends, a), len(self.specs)):
            spec = self.data_order[i]
            if spec.start >= b:
                return
            if spec.start < spec.stop:
                yield spec, max(a - spec.start, 0), min(b, spec.stop) - spec.start

    @cached_property
    def by_name(self) -> Mapping[str, TensorSpec]:
        """Name -> spec."""
        return {s.name: s for s in self.specs}

    @cached_property
    def coalesced(self) -> Layout:
        """The same file with each run of adjacent tensors of one dtype as a single vector, named after the first."""
        vectors = []
        for dtype, run in groupby(self.data_order, key=lambda spec: spec.dtype):
            specs = list(run)
            start = specs[0].start
            stop = specs[-1].stop
            vectors.append(TensorSpec(specs[0].name, dtype, ((stop - start) // ITEM_BYTES[dtype],), start, stop))
        layout = Layout(tuple(vectors))
        layout.__dict__["header"] = self.header
        return layout

    @cached_property
    def _notes(self) -> tuple[Mapping[str, str], Mapping[str, str]]:
        """The forms and the own dtypes that the skeleton records, each by tensor name."""
        leaves = _leaves(self)
        return {leaf["x"]: leaf["f"] for leaf in leaves}, {leaf["x"]: leaf["o"] for leaf in leaves if "o" in leaf}

    @cached_property
    def expanded(self) -> Layout:
        """The layout of a packed file with data under every name; that of any other file itself."""
        if not self.ties:
            return self
        shapes = {name: self.by_name[first].shape for name, first in self.ties}
        specs = [replace(s, shape=shapes.get(s.name, s.shape)) for s in self.specs]
        return replace(self, specs=place_specs(specs), ties=())


def place_specs(specs: Sequence[TensorSpec]) -> tuple[TensorSpec, ...]:
    """Return specs with the offsets that `flatten` gives to tensors of these dtypes and shapes."""
    placed, start = {}, 0
    # Widest dtypes first, so that every tensor starts at a multiple of its item size.
    for spec in sorted(specs, key=lambda spec: -ITEM_BYTES[spec.dtype]):
        stop = start + spec.count * ITEM_BYTES[spec.dtype]
        placed[spec.name] = TensorSpec(spec.name, spec.dtype, spec.shape, start, stop)
        start = stop
    return tuple(placed[spec.name] for spec in specs)


def header_length(prefix: Bytes, most: int = MAX_HEADER_BYTES) -> int:
    """Return the size of prefix and header, read from the file's first 8 bytes.

    Raises CodecError if there are fewer than 8 bytes, or if the JSON header has fewer than 2 bytes or more
    than `most`.
    """
    if len(prefix) < 8:
        raise CodecError(f"not a tensor file: it ends after {len(prefix)} bytes")
    (n,) = struct.unpack_from("<Q", prefix)
    if not 2 <= n <= most:
        raise CodecError(f"not a tensor file: header of {n} bytes, expected 2 to {most}")
    return 8 + int(n)


def parse(header: Bytes) -> Layout:
    """Parse length prefix and header. Raises CodecError for anything but a valid safetensors header."""
    if len(header) <= _SMALL_HEADER_BYTES:
        return _parse_small(bytes(header))
    if len(header) <= _LARGE_HEADER_BYTES:
        return _parse_large(bytes(header))
    return _parse(bytes(header))


def _parse(header: bytes) -> Layout:
    text = header[8:]
    _check_cost(text)
    try:
        entries = json.loads(text.decode())  # `json.loads` of bytes would also accept UTF-16 and UTF-32
    except (ValueError, RecursionError) as e:
        raise CodecError(f"not a tensor file: header is not JSON ({_brief(e)})") from None
    if not isinstance(entries, dict):
        raise CodecError("not a tensor file: header is not a JSON object")
    metadata = entries.pop("__metadata__", None)
    shape = metadata.get("fedjob", "") if isinstance(metadata, dict) else ""
    if not isinstance(shape, str):
        raise CodecError("not a tensor file: __metadata__.fedjob is not a string")
    framework = metadata.get("format") if isinstance(metadata, dict) else None
    known = framework if framework in _FRAMEWORKS else ""
    specs = tuple(_spec(name, entry) for name, entry in entries.items())
    description, origin = _text(metadata, _DESCRIPTION), _text(metadata, _ORIGIN)
    ties = _ties(specs, _text(metadata, _TIES))
    layout = Layout(specs, shape, known, _marked(specs, metadata), description, origin, ties)
    _check_skeleton(layout)
    end = 0
    for s in layout.data_order:
        if s.start != end:
            raise CodecError(f"tensor {_brief(s.name)} starts at byte {s.start}, expected {end}")
        end = s.stop
    # Keep the header as received: other tools format the JSON differently, which would shift all offsets.
    layout.__dict__["header"] = header
    return layout


# The models of all rounds have the same header, and so have the updates of all sites.
_parse_small = lru_cache(maxsize=16)(_parse)
_parse_large = lru_cache(maxsize=3)(_parse)


def _text(metadata: Any, key: str) -> str:
    found = metadata.get(key) if isinstance(metadata, dict) else None
    return found if isinstance(found, str) else ""


def _marked(specs: tuple[TensorSpec, ...], metadata: Any) -> frozenset[str]:
    places = metadata.get(_BUFFERS) if isinstance(metadata, dict) else None
    listed = set(places.split(" ", len(specs))) if isinstance(places, str) else ()
    return frozenset(spec.name for at, spec in enumerate(specs) if str(at) in listed)


def _ties(specs: tuple[TensorSpec, ...], text: str) -> tuple[tuple[str, str], ...]:
    """Parse the ties of a packed file. Raises CodecError unless each joins an empty tensor to one with data."""
    if not text:
        return ()
    by_position = {str(at): spec for at, spec in enumerate(specs)}
    ties = {}
    for entry in text.split(" ", len(specs)):
        position, _, first_position = entry.partition("=")
        spec, first = by_position.get(position), by_position.get(first_position)
        if not (spec and first and spec.shape == (0,) and first.count and spec.dtype == first.dtype):
            raise CodecError(f"not a tensor file: __metadata__.{_TIES} does not match its tensors")
        ties[spec.name] = first.name
    return tuple(ties.items())


def _check_cost(text: bytes) -> None:
    """Bound the memory that parsing a header takes, before it is parsed. Raises CodecError for too many tensors."""
    most = limits.FILE_TENSORS.value
    marks = max(text.count(b"{") + text.count(b"["), text.count(b":"))
    if text.count(b'"dtype"') > most or marks > _MARKS_A_TENSOR * most + 1000:
        raise CodecError(f"the tensor file has more than {most} tensors, the limit")


def _spec(name: str, entry: Any) -> TensorSpec:
    if why := _no_name(name):
        raise CodecError(f"tensor {_brief(name)}: {why}")
    try:
        dtype, shape, (start, stop) = entry["dtype"], tuple(entry["shape"]), entry["data_offsets"]
        # Bounded, because the product of a huge number of dimensions takes too long.
        whole = len(shape) <= limits.TENSOR_DIMENSIONS.value and all(
            isinstance(x, int) and not isinstance(x, bool) and 0 <= x < 1 << 63 for x in (*shape, start, stop)
        )
    except KeyError, TypeError, ValueError:
        raise CodecError(f"tensor {_brief(name)}: entry has no dtype, shape and data_offsets") from None
    if not isinstance(dtype, str) or dtype not in ITEM_BYTES:
        raise CodecError(
            f"tensor {_brief(name)}: unknown dtype {_brief(dtype)}; expected one of {', '.join(ITEM_BYTES)}"
        )
    # Zeros are left out of the product: numpy and torch reject a shape whose other dimensions overflow 63 bits.
    fits = whole and math.prod(n or 1 for n in shape) * ITEM_BYTES[dtype] < 1 << 63
    if not fits or stop - start != math.prod(shape) * ITEM_BYTES[dtype]:
        what = f"shape {_brief(list(shape))} of {dtype} does not fill bytes {_brief(start)} to {_brief(stop)}"
        raise CodecError(f"tensor {_brief(name)}: {what}")
    return TensorSpec(name, dtype, shape, start, stop)


def _brief(value: Any) -> str:
    """Shorten an untrusted value for a message, which may be logged or sent on."""
    text = str(value) if isinstance(value, Exception) else repr(value)
    return text if len(text) <= 100 else f"{text[:100]}…"


def difference_between(expected: Layout, got: Layout) -> str:
    """Describe the first difference in names, shapes or dtypes; "" if there is none."""
    if expected is got:
        return ""
    missing = [s.name for s in expected.specs if s.name not in got.by_name]
    extra = [s.name for s in got.specs if s.name not in expected.by_name]
    if missing or extra:
        found = len(expected.specs) - len(missing)
        first = f"first missing: {_brief(missing[0])}" if missing else f"first unexpected: {_brief(extra[0])}"
        return f"{found} of {len(expected.specs)} expected tensors, {len(extra)} unexpected; {first}"
    for s in expected.specs:
        other = got.by_name[s.name]
        if (s.dtype, s.shape) != (other.dtype, other.shape):
            what = f"{s.name!r} is {other.dtype} {list(other.shape)}, expected {s.dtype} {list(s.shape)}"
            has_grown = any(not each.count and got.by_name[each.name].count for each in expected.specs)
            return f"{what}; run one forward pass on random inputs before fedjob.init" if has_grown else what
    return ""


# --------------------------------------------------------------------------------------------------------- encoding


@dataclass(frozen=True)
class Encoder:
    """A tree as a safetensors file that is read from the tensors' live memory.

    sources: each tensor's spec and reader, in data order. left: names of the values that were not selected.
    left_bytes: size of the tensors among them.
    """

    layout: Layout
    sources: tuple[tuple[TensorSpec, Callable[[int, int], Bytes]], ...]
    left: tuple[str, ...] = ()
    left_bytes: int = 0

    def read(self, start: int, stop: int) -> Bytes:
        """Return bytes [start, stop) of the file; a view of tensor memory if one tensor contains them all."""
        head = self.layout.data_start
        pieces: list[Bytes] = [self.layout.header[start:stop]] if start < head else []
        a, b = max(start - head, 0), stop - head
        i = bisect.bisect_right(self._starts, a) - 1
        while 0 <= i < len(self.sources) and a < b:
            spec, source = self.sources[i]
            upto = min(b, spec.stop)
            if a < upto:
                pieces.append(_read(spec, source, a - spec.start, upto - spec.start))
                a = upto
            i += 1
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    @cached_property
    def _starts(self) -> list[int]:
        return [spec.start for spec, _ in self.sources]


def _read(spec: TensorSpec, source: Callable[[int, int], Bytes], start: int, stop: int) -> Bytes:
    try:
        return source(start, stop)
    except FedJobError:
        raise
    except Exception as e:  # whatever the tensor's library raises, without the tensor's name
        raise CodecError(f"{spec.name}: failed to read its data: {type(e).__name__}: {_brief(e)}") from e


def flatten(tree: Any, chosen: Chosen | None = None) -> Encoder:
    """Return an encoder for a tree of tensors, without copying any.

    chosen: selects tensors by name; default: all. A value that is not selected is not inspected and may be
    of any type.
    Raises CodecError for the first value that cannot be sent, with its path.
    """
    taken = _Taken(chosen)
    root = taken.apart(tree, ())
    leaves = taken.leaves
    skeleton = json.dumps({"d": []} if root is None else root, separators=(",", ":"), check_circular=False)
    framework = TORCH if any(leaf.form == "torch" for leaf in leaves.values()) else ""
    lay_out = _lay_out_cached if len(skeleton) <= _LARGE_SKELETON_CHARACTERS else _lay_out
    layout = lay_out(tuple((name, leaf.dtype, leaf.shape) for name, leaf in leaves.items()), skeleton, framework)
    sources = tuple((spec, leaves[spec.name].source) for spec in layout.data_order)
    return Encoder(layout, sources, tuple(taken.left), taken.left_bytes)


def _lay_out(tensors: tuple[tuple[str, str, tuple[int, ...]], ...], skeleton: str, framework: str) -> Layout:
    """Return the layout of tensors, each given by name, dtype and shape."""
    specs = [TensorSpec(name, dtype, shape, 0, 0) for name, dtype, shape in tensors]
    return Layout(place_specs(specs), skeleton, framework)


_lay_out_cached = lru_cache(maxsize=3)(_lay_out)  # a script sends the same tensors in every round


@dataclass
class _Taken:
    """State of `flatten`: the selected tensors, the names of all other values, and the size of tensors among these."""

    chosen: Chosen | None
    leaves: dict[str, Leaf] = field(default_factory=dict)
    left: list[str] = field(default_factory=list)
    left_bytes: int = 0
    _first: dict[Any, str] = field(default_factory=dict)  # memory of a tensor -> its first name

    def apart(self, node: Any, path: tuple[str, ...]) -> structure.Node | None:
        """Return the skeleton of `node`; None if nothing in it is selected.

        Keys may be str or int: an optimizer's `state_dict` has int keys.
        """
        if len(path) > (most := limits.TREE_DEPTH.value):
            raise CodecError(
                f"{where(path[:8])}…: nested more than {most} levels deep, or a container that contains itself"
            )
        if isinstance(node, Mapping):
            return self._mapping(node, path)
        if isinstance(node, list | tuple):
            return self._sequence(node, path)
        name = "/".join(path) or "value"
        if self.chosen is not None and not self.chosen(name):
            self.left.append(name)
            self.left_bytes += plain_bytes(node)
            return None
        return {"v": node} if type(node) in _WITHOUT_TENSOR else self._leaf(node, name, path)

    def _mapping(self, node: Mapping[Any, Any], path: tuple[str, ...]) -> structure.Node | None:
        children = []
        for key, value in node.items():
            if not isinstance(key, str | int) or isinstance(key, bool):
                if self.chosen is not None:
                    continue  # patterns match only str and int keys
                raise CodecError(f"{where(path)}: key {key!r} is of type {type(key).__name__}; expected str or int")
            if (child := self.apart(value, (*path, str(key)))) is not None:
                children.append([key, child])
        return {"d": children} if children or not node else None

    def _sequence(self, node: list[Any] | tuple[Any, ...], path: tuple[str, ...]) -> structure.Node | None:
        named = isinstance(node, tuple) and named_tuples.is_named(node)
        fields: tuple[str, ...] = type(node)._fields if named else ()  # type: ignore[union-attr]
        keys = fields if named else map(str, range(len(node)))
        children = [self.apart(value, (*path, key)) for key, value in zip(keys, node, strict=True)]
        if not any(children) and (node or self.chosen is not None):
            return None
        why = unsupported.named_tuple(node) if named else unsupported.container(node)
        if why:
            raise CodecError(f"{where(path)}: {why}")
        kind = "l" if isinstance(node, list) else "t"
        beside = {"n": [named_tuples.name_of(type(node)), *fields]} if named else {}
        # Positions in a list are meaningful: items left out become None.
        return {kind: [{"v": None} if child is None else child for child in children], **beside}

    def _leaf(self, node: Any, name: str, path: tuple[str, ...]) -> structure.Node:
        if name in self.leaves or name == "__metadata__":
            raise CodecError(f"{where(path)}: the name {name!r} is already in use; rename one of the two")
        if why := _no_name(name):
            raise CodecError(f"{_brief(where(path))}: the name {_brief(name)}: {why}")
        if len(self.leaves) == (most := limits.FILE_TENSORS.value):
            step = "send lists of numbers as arrays, or select tensors with spec.model.exchange.include"
            raise CodecError(f"{where(path)}: more than {most} tensors; {step}")
        leaf = self.leaves[name] = leaf_of(node, path)
        first = self._first.setdefault(leaf.memory, name) if leaf.memory is not None else name
        return {"x": name, "f": leaf.form} | ({} if first == name else {"s": first})


# --------------------------------------------------------------------------------------------------------- decoding


class Decoder:
    """Decodes a tree while its file arrives, filling the tensors in place.

    forms: tensor name -> "torch" or "numpy", to override the sender's form. size: announced size of the
    file; a header that contradicts it is rejected before memory is allocated. memory: returns tensors to fill,
    by name, once the layout is known; new ones are allocated where there is none or it does not fit.
    expanded_size: of a packed file, the size that it stands for; without it, a packed file is rejected. `memory`
    gets its expanded layout.

    Writes may have any length. They must be in order up to the end of the header; data may follow in any
    order, each byte once.
    """

    def __init__(
        self,
        forms: Mapping[str, str] | None = None,
        size: int | None = None,
        memory: Callable[[Layout], Mapping[str, Any]] = lambda _: {},
        expanded_size: int | None = None,
    ) -> None:
        self._memory = memory
        self._expanded_size = expanded_size
        self._given: Mapping[str, Any] = {}
        self.position = 0  # bytes received
        self.layout: Layout | None = None
        self._size = size
        self._forms = forms or {}
        self._head = bytearray()
        self._tensors: dict[str, Any] = {}
        self._targets: list[tuple[int, int, memoryview | staging.Staged]] = []
        self._starts: list[int] = []
        self._overwritten: set[int] = set()  # of targets that share their memory, the last wins, whenever it arrives
        self._narrow: list[tuple[memoryview, str, str]] = []  # tensors to widen: memory, dtype in the file, own dtype

    @property
    def complete(self) -> bool:
        """Whether all bytes have arrived."""
        return self.layout is not None and self.position == self.layout.size

    def write(self, data: Bytes) -> None:
        """Write the next bytes of a sequential transfer. Raises the errors of `write_at`."""
        self.write_at(self.position, data)

    def write_at(self, offset: int, data: Bytes) -> None:
        """Write bytes at `offset` of the file.

        Raises CodecError for a malformed header, bytes past the end, and data that arrives before the header.
        """
        if self.layout is None:
            if offset != len(self._head):
                raise CodecError(
                    f"data at byte {offset} arrived before the header; received {len(self._head)} bytes of it"
                )
            self._head += data
            if len(self._head) >= 8 and len(self._head) >= header_length(self._head):
                cut = header_length(self._head)
                head, self._head = self._head, bytearray()
                self._begin(parse(memoryview(head)[:cut]))
                self._fill(cut, memoryview(head)[cut:])
        else:
            self._fill(offset, memoryview(data))
        self.position += len(data)

    def _fill(self, offset: int, rest: memoryview) -> None:
        assert self.layout is not None
        if offset + len(rest) > self.layout.size:
            over = offset + len(rest) - self.layout.size
            raise CodecError(f"received {over} bytes past the end of a file of {self.layout.size} bytes")
        at = offset - self.layout.data_start
        i = bisect.bisect_right(self._starts, at) - 1
        while rest:
            start, stop, target = self._targets[i]
            n = min(len(rest), stop - at)
            if i not in self._overwritten:
                target[at - start : at - start + n] = rest[:n]
            rest, at, i = rest[n:], at + n, i + 1

    def _begin(self, layout: Layout) -> None:
        if self._size not in (None, layout.size):
            raise CodecError(f"the announced file size is {self._size} bytes, but its header says {layout.size}")
        if (layout.ties or self._expanded_size) and layout.expanded.size != self._expanded_size:
            raise CodecError(
                f"the file's tied tensors expand to {layout.expanded.size} bytes, which were not announced"
            )
        self.layout = layout
        sent, own = forms(layout), own_dtypes(layout)
        memory: dict[str, memoryview] = {}
        given = self._given = self._memory(layout.expanded)
        without_data = dict(layout.ties)
        for spec in layout.data_order:
            if spec.name in without_data:
                continue
            form = self._forms.get(spec.name) or sent.get(spec.name) or _native_form(layout.framework)
            wide = max(own[spec.name], spec.dtype, key=ITEM_BYTES.__getitem__) if spec.name in own else spec.dtype
            offered = given.get(spec.name)
            takes = form not in _NUMERIC and staging.accepts(spec.name, offered, spec.shape)
            place = _place(offered, spec.shape, wide, form) if takes or isinstance(offered, np.ndarray) else None
            if takes and not place:
                self._tensors[spec.name] = offered
                self._aim(
                    spec, staging.Staged(offered, spec.dtype, partial(_allocate, spec.shape, spec.dtype, "torch"))
                )
                continue
            self._tensors[spec.name], memory[spec.name] = place or _allocate(spec.shape, wide, form)
            if wide != spec.dtype and spec.count:
                self._narrow.append((memory[spec.name], spec.dtype, wide))
            # Narrower data goes to the end of its tensor's memory and is widened in place: no second copy.
            self._aim(spec, memory[spec.name][spec.start - spec.stop :])
        if given:  # new tensors share no memory
            last = {staging.place(target): i for i, (_, _, target) in enumerate(self._targets)}
            self._overwritten = set(range(len(self._targets))) - set(last.values())

    def _aim(self, spec: TensorSpec, target: memoryview | staging.Staged) -> None:
        if spec.stop > spec.start:
            self._targets.append((spec.start, spec.stop, target))
            self._starts.append(spec.start)

    def tree(self) -> Any:
        """Return the tree as it was sent. Raises CodecError if bytes are missing."""
        if self.layout is None or not self.complete:
            raise CodecError(f"the file is incomplete: received {self.position} bytes")
        while self._narrow:
            _widen(*self._narrow.pop())
        self._tie(self.layout)
        if not self.layout.skeleton:
            return dict(self._tensors)
        return structure.assemble(json.loads(self.layout.skeleton), self._value)

    def _tie(self, layout: Layout) -> None:
        """Give values to the names that came without data, and let tied torch tensors share their memory."""
        sent = forms(layout) if layout.ties else {}
        for name, first in layout.ties:
            tensor = self._tensors[first]
            shares = tensor is self._given.get(first) or (sent.get(name) == "torch" and _is_torch(tensor))
            self._tensors[name] = tensor if shares else copy.deepcopy(tensor)
        for leaf in _leaves(layout) if '"s"' in layout.skeleton else ():
            name, first = leaf["x"], leaf.get("s", leaf["x"])
            is_own = name in self._given or first in self._given
            if leaf["f"] == "torch" and not is_own and _are_equal(self._tensors[name], self._tensors.get(first)):
                self._tensors[name] = self._tensors[first]

    def _value(self, name: str) -> Any:
        leaf = self._tensors[name]
        return leaf.value() if isinstance(leaf, _Numeric) else leaf


def _is_torch(value: Any) -> bool:
    return (torch := torch_module.loaded()) is not None and isinstance(value, torch.Tensor)


def _are_equal(one: Any, other: Any) -> bool:
    """Return whether two torch tensors from `_allocate` have the same dtype, shape and bytes."""
    if not (_is_torch(one) and _is_torch(other)) or (one.dtype, one.shape) != (other.dtype, other.shape):
        return False
    byte = torch_module.loaded().uint8
    return one is other or bool(one.reshape(-1).view(byte).equal(other.reshape(-1).view(byte)))


def view(file: memoryview) -> Any:
    """Return the tree of a file from `flatten`, with tensors that share the file's writable memory."""
    layout = parse(file[: header_length(file)])
    sent, tensors = {leaf["x"]: leaf for leaf in _leaves(layout)}, dict[str, Any]()
    for spec in layout.data_order:
        form, data = sent[spec.name]["f"], file[layout.data_start + spec.start : layout.data_start + spec.stop]
        if not spec.count:
            tensors[spec.name] = _allocate(spec.shape, spec.dtype, form)[0]
        elif form == "torch" and (torch := torch_module.needed()):
            own = torch.frombuffer(data, dtype=getattr(torch, NAMES[spec.dtype])).view(spec.shape)
            tensors[spec.name] = tensors.get(sent[spec.name].get("s", ""), own)
        else:
            array = np.frombuffer(data, numpy_dtype(spec.dtype)).reshape(spec.shape)
            tensors[spec.name] = _Numeric(array, form).value() if form in _NUMERIC else array
    return structure.assemble(json.loads(layout.skeleton), tensors.__getitem__)


def forms(layout: Layout) -> dict[str, str]:
    """Return tensor name -> form at the sender ("torch", "numpy", …)."""
    sent, _ = layout._notes
    return dict(sent)


def own_dtypes(layout: Layout) -> dict[str, str]:
    """Return tensor name -> own dtype, for the tensors that the file stores in another dtype."""
    _, own = layout._notes
    return dict(own)


def _leaves(layout: Layout) -> list[structure.Node]:
    return list(structure.leaves(json.loads(layout.skeleton))) if layout.skeleton else []


def _check_skeleton(layout: Layout) -> None:
    """Validate an untrusted skeleton against the tensors of its file. Raises CodecError."""
    if not layout.skeleton:
        return
    try:
        leaves = _leaves(layout)
        odd = [leaf for leaf in leaves if _is_odd(leaf, layout.by_name[leaf["x"]])]
        whole = sorted(leaf["x"] for leaf in leaves) == sorted(layout.by_name) and not odd
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        whole = False
    if not whole:
        raise CodecError("not a tensor file: __metadata__.fedjob does not match its tensors")


def _is_odd(leaf: structure.Node, spec: TensorSpec) -> bool:
    """Return whether a leaf contradicts its tensor: a number with dimensions, or an own dtype for non-floats."""
    if leaf["f"] in _NUMERIC and spec.shape:
        return True
    return "o" in leaf and not {leaf["o"], spec.dtype} <= FLOATS


def _no_name(name: str) -> str:
    """Return why a tensor cannot have this name; "" if it can."""
    if _SURROGATE.search(name):
        return "the name is not valid Unicode"
    most = limits.TENSOR_NAME.value
    return f"the name is longer than {most} bytes" if len(name.encode()) > most else ""


def _native_form(framework: str) -> str:
    return "torch" if framework == TORCH or torch_module.loaded() else "numpy"


def _allocate(shape: tuple[int, ...], dtype: str, form: str) -> tuple[Any, memoryview]:
    if form == "torch" and (torch := torch_module.needed()):
        # An explicit device: the script may have changed the default.
        tensor = torch.empty(shape, dtype=getattr(torch, NAMES[dtype]), device="cpu")
        return tensor, torch_module.view_bytes(tensor)
    array: Any = np.empty(shape, numpy_dtype(dtype))
    target = array.reshape(-1).view(np.uint8).data
    return (_Numeric(array, form) if form in _NUMERIC else array), target


def _place(own: Any, shape: tuple[int, ...], dtype: str, form: str) -> tuple[Any, memoryview] | None:
    """Return a tensor and its memory if a tensor of this shape, dtype and form can be received into it, else None."""
    if form == "numpy" and isinstance(own, np.ndarray):
        fits = own.dtype == numpy_dtype(dtype) and own.shape == shape and own.flags.c_contiguous and own.flags.writeable
        return (own, own.reshape(-1).view(np.uint8).data) if fits else None
    if form == "torch" and (torch := torch_module.loaded()) and isinstance(own, torch.Tensor):
        same = own.dtype == getattr(torch, NAMES[dtype]) and own.shape == shape
        if same and own.is_cpu and own.is_contiguous():
            return own, torch_module.view_bytes(own.detach())
    return None


def _widen(memory: memoryview, narrow: str, wide: str) -> None:
    """Widen the elements at the end of `memory` in place, front to back: only elements already read are overwritten."""
    whole = np.frombuffer(memory, numpy_dtype(wide))
    few = np.frombuffer(memory, numpy_dtype(narrow))[-whole.size :]
    for start in range(0, whole.size, _WIDEN_ELEMENTS):
        block = widened(few[start : start + _WIDEN_ELEMENTS])
        whole[start : start + _WIDEN_ELEMENTS] = block.astype(whole.dtype)  # a copy: the two overlap


@dataclass(frozen=True)
class _Numeric:
    """A Python or numpy number whose bytes arrive in a 0-dimensional array."""

    array: Any
    form: str

    def value(self) -> Any:
        return self.array[()] if self.form == "scalar" else self.array.item()
