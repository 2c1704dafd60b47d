"""What a model's file does not hold: digests of the frozen tensors, and the adapter's configuration.  PURE

Theory of operation
-------------------
Frozen tensors stay at the sites, so the global model is the model that the sites score only if they all have the same
ones. A site describes its module with its offer, or with its first result. The server records the first description
and sends it with each task, so that every site compares before it trains. The final model has it in its metadata, for
`fedjob.load` and for the files of PEFT.

A digest is `HASHES|SKETCH`. Equal hashes settle a comparison; otherwise the sketches decide, with a tolerance. A
quantized tensor has no hashes. Small tensors and integers have no sketch, and a stored digest may lack one. JSON has
the two under separate keys.
"""

from __future__ import annotations

import base64
import json
import math
import re
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from ..api.limits import DESCRIPTION_BYTES, DESCRIPTION_TEXT, NAME
from ..base.text.sanitize import one_line
from . import sketch
from .model_settings import ModelSettings, choose_settings, read_settings

# Settings of PEFT that change what the same tensors compute. Others, such as the dropout, may differ between sites.
_SETTINGS = ("peft_type", "lora_alpha", "alpha_pattern", "use_rslora", "use_dora", "alpha", "scaling")
_DECOMPOSITIONS = ("pissa", "olora", "corda", "loftq")  # values of init_lora_weights that rewrite the base layers
_SHOWN = 4


@dataclass(frozen=True)
class Description:
    """A module, beyond the tensors that travel.

    frozen: name -> digest. adapter: the content of `adapter_config.json`. saved: name under which PEFT
    saves a tensor -> its name in the module. prefixes: of the names of other tensors, in the module and in PEFT's file.
    inactive: names of the module's other adapters. settings: of a model of transformers.
    start: a sample of the job's starting model, with which a late site compares its reference model; see `hf.reference`.
    """

    frozen: Mapping[str, str] = field(default_factory=dict)
    adapter: Mapping[str, Any] = field(default_factory=dict)
    saved: Mapping[str, str] = field(default_factory=dict)
    prefixes: Sequence[str] = ("", "")
    inactive: Sequence[str] = ()
    settings: ModelSettings | None = None
    start: str = ""

    def __bool__(self) -> bool:
        return bool(self.frozen or self.adapter or self.settings or self.start)

    def to_json(self) -> str:
        """Serialize it for a file."""
        data = asdict(self.without_sketches())
        data["sketches"] = {name: text for name, digest in self.frozen.items() if (text := _split(digest)[1])}
        newer = ("inactive", "settings", "sketches", "start")
        used = {key: value for key, value in data.items() if value or key not in newer}
        return json.dumps(used, separators=(",", ":"))

    def packed(self) -> str:
        """Serialize it for a header. Of too many frozen tensors, keep the first of each kind and a sample."""
        kinds = {re.sub(r"\d+", "", name): name for name in reversed(list(self.frozen))}
        first, names, step = set(list(kinds.values())[:256]), list(self.frozen), 1
        while step <= 2 * len(names) + 1:
            kept = {name: self.frozen[name] for at, name in enumerate(names) if name in first or not at % step}
            plain = replace(self, frozen=kept).to_json().encode()
            text = base64.b64encode(zlib.compress(plain, 9)).decode()
            if len(text) <= DESCRIPTION_BYTES.value and len(plain) <= DESCRIPTION_TEXT.value:
                return text
            step *= 2
        if self.settings and self.settings.has_text:
            return replace(self, settings=self.settings.without_text()).packed()
        return replace(self, saved={}).packed() if self.saved else ""

    def completed(self, other: Description) -> Description:
        """Return this description, with the parts of another one that it lacks."""
        adapted = other if other.adapter and (not self.adapter or (other.saved and not self.saved)) else self
        settings = choose_settings(self.settings, other.settings)
        return replace(adapted, frozen=self.frozen or other.frozen, settings=settings, start=self.start or other.start)

    def without(self, names: Collection[str]) -> Description:
        """Return it without the digests of some tensors."""
        return replace(self, frozen={name: digest for name, digest in self.frozen.items() if name not in names})

    def without_sketches(self) -> Description:
        """Return it with hashes only. A sketch reveals a few linear combinations of a tensor's values."""
        return replace(self, frozen={name: text for name, digest in self.frozen.items() if (text := _split(digest)[0])})

    def with_needed_sketches(self) -> Description:
        """Return it with sketches only where hashes cannot decide: for quantized and for decomposed weights."""
        hashed = self.without_sketches().without(self.find_decomposed())
        return replace(self, frozen={**self.frozen, **hashed.frozen})

    def find_decomposed(self) -> set[str]:
        """Return the frozen tensors that the adapter's initialization has computed, with each machine's own rounding."""
        decomposes = str(self.adapter.get("init_lora_weights")).lower().startswith(_DECOMPOSITIONS)
        return {name for name in self.frozen if decomposes and ".base_layer." in name}

    def of_file(self, trained: Collection[str], present: Collection[str]) -> Description:
        """Return the description of a final model: `saved` has the names in its file, or none if it lacks one.

        trained: the names in the global model. present: those in the file.
        """
        saved = {name: own if own in present else name for name, own in self.saved.items()}
        travelled = {self.saved.get(name, name) for name in trained}
        if not saved or any(name not in present for name in saved.values()):
            return replace(self.without(travelled), saved={}, start="")
        inside, outside = self.prefixes
        used = set(saved.values())
        used |= {name for name in trained if any(each in name.split(".") for each in self.inactive)}
        more = {outside + n.removeprefix(inside): n for n in trained if n not in used and n.startswith(inside)}
        return replace(self.without(travelled), saved=more | saved, start="")

    def unlike_tensors(self, other: Description) -> list[str]:
        """Return the frozen tensors that both describe, with different values."""
        decomposed = (self if self.adapter else other).find_decomposed()
        distances = {
            name: _measure(digest, other.frozen[name], is_decomposed=name in decomposed)
            for name, digest in self.frozen.items()
            if name in other.frozen
        }
        distant = sketch.find_distant(distances)
        return [name for name in distances if name in distant]

    def unlike_setting(self, other: Description, where: str) -> str:
        """Name a setting of the adapter that the other description, `where`, has differently; "" if there is none."""
        for key in (key for key in _SETTINGS if key in self.adapter and key in other.adapter):
            if self.adapter[key] != other.adapter[key]:
                return f"the adapter's {key} is {self.adapter[key]!r:.60} here, {other.adapter[key]!r:.60} in {where}"
        return ""

    def mismatch(self, job: Description) -> str:
        """Return why a site with this module cannot train the job's model, and the fix; "" if it can."""
        if setting := self.unlike_setting(job, "the job's model"):
            return f"{setting}; use the same configuration of PEFT everywhere"
        if names := self.unlike_tensors(job):
            return (
                f"frozen tensors differ from those of the job's model: {listed(names)}; load the same checkpoint at "
                "every site and call torch.manual_seed before building the model, or exchange them with "
                "fedjob.init(model.state_dict()), or exclude them with spec.model.exchange.include"
            )
        return ""


def make_digest(hashes: str, sketched: str) -> str:
    """Return the digest of a tensor from its hashes, `PRECISION:SIGNS:VALUES`, and its sketch. Either may be ""."""
    return f"{hashes}|{sketched}" if sketched else hashes


def _split(digest: str) -> tuple[str, str]:
    hashes, _, sketched = digest.partition("|")
    return hashes, sketched


def is_alike(one: str, other: str) -> bool:
    """Return whether two digests are those of the same tensor, apart from rounding."""
    return not sketch.find_distant({"": _measure(one, other)})


def _measure(one: str, other: str, *, is_decomposed: bool = False) -> float:
    """Return the distance between the tensors of two digests, as `sketch.measure` does; 0 if nothing tells it."""
    our_hashes, our_text = _split(one)
    their_hashes, their_text = _split(other)
    if our_hashes and our_hashes == their_hashes:
        return 0.0
    ours = sketch.read_sketch(our_text)
    theirs = sketch.read_sketch(their_text)
    if ours and theirs:
        return sketch.measure(ours, theirs, is_decomposed=is_decomposed)
    if not our_hashes or not their_hashes:
        return 0.0
    return 0.0 if _may_be_cast(our_hashes, their_hashes) else math.inf


def _may_be_cast(one: str, other: str) -> bool:
    """Return whether two hashes may be those of a tensor and of its float16 copy, which has only the same signs."""
    ours, theirs = one.split(":"), other.split(":")
    return ours[0] != theirs[0] and ours[1:2] == theirs[1:2]


def listed(names: Sequence[str]) -> str:
    """Return the first names of tensors, for a message."""
    shown = ", ".join(one_line(name, NAME.value) for name in names[:_SHOWN])
    return shown + (f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else "")


def read_description(text: str | bytes) -> Description:
    """Parse what `to_json` returns; "" is an empty description. Raises ValueError."""
    try:
        data = json.loads(text or "{}")
        inside, outside = data.get("prefixes", ("", ""))
        frozen, saved = dict(data.get("frozen", {})), dict(data.get("saved", {}))
        sketches = dict(data.get("sketches", {}))
        start = data.get("start", "")
        texts = [inside, outside, start]
        for mapping in (frozen, sketches, saved):
            texts += [*mapping, *mapping.values()]
        "".join(texts).encode()  # raises for anything but text, and for lone surrogates
        frozen |= {name: make_digest(frozen.get(name, ""), text) for name, text in sketches.items()}
        inactive = tuple(map(str, data.get("inactive", ())))
        settings = read_settings(data.get("settings"))
        found = Description(frozen, dict(data.get("adapter", {})), saved, (inside, outside), inactive, settings, start)
        found.to_json()
    except (ValueError, TypeError, AttributeError, RecursionError) as e:
        raise ValueError(f"invalid description of the model: {type(e).__name__}") from e
    return found


def unpacked(text: str) -> Description:
    """Parse what `packed` returns. Raises ValueError."""
    if len(text) > DESCRIPTION_BYTES.value:
        raise ValueError(f"the description of the model exceeds {DESCRIPTION_BYTES.value} bytes")
    try:  # what exceeds the limit is cut off, and then is no JSON
        return read_description(zlib.decompressobj().decompress(base64.b64decode(text), DESCRIPTION_TEXT.value))
    except zlib.error as e:
        raise ValueError(f"invalid description of the model: {e}") from e
