"""The exchange of a model that is sharded among the ranks of a site (FSDP2: its parameters are DTensors).

Tensors are gathered and scattered one by one. Only rank 0 holds all that travel, in host memory and only while they
do. The state of the optimizer is never gathered: each rank saves its own shards.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch.distributed.tensor import DTensor, distribute_tensor

from ..api.defects import Defect
from ..api.v1alpha1.defects import SITE_STATE_LOST
from ..base.files import sync_descriptor, sync_folder
from ..client.outbound.withheld import LOST_KEEP
from ..model import FLModel
from ..tensors.precision import KEEP
from . import weights
from .exchange import ModelExchange

_SAVED = 2  # rounds, as in `client.kept_state`; `FLModel.keep` names the one to load


def is_sharded(module: Any) -> bool:
    """Return whether this rank holds only a part of some tensor."""
    return any(isinstance(value, DTensor) for value in module.state_dict().values())


class ShardedExchange(ModelExchange):
    """The exchange of a sharded module. Every rank must make every call.

    offered: the names of `weights.offered` from before the module was sharded, which hides how it was loaded.
    """

    def __init__(self, model: Any = None, offered: Collection[str] = ()) -> None:
        self._offered_names = _of_rank_0(offered) if offered else ()
        self._dtypes: dict[str, Any] = {}  # of the global model, as far as this rank knows them
        super().__init__(model)
        if self.client.group is not None:
            self.client.group.shares_parts = False

    def _choose_offer(self, module: Any) -> dict[str, Any]:
        own = self._named(module)
        return {name: own[name] for name in self._offered_names} or weights.offered(module)

    def _gather(self, tensor: Any) -> Any:
        return gather(tensor)

    def _describe_layout(self) -> str:
        return f"FSDP2 with {dist.get_world_size()} processes"

    def _whole(self, tensors: dict[str, Any]) -> dict[str, Any]:
        found = {}
        for name, value in tensors.items():
            whole = self._gather(value)
            if dist.get_rank() == 0:
                found[name] = whole.to("cpu", self._dtypes.get(name, whole.dtype))
        return found

    def _watch(self, module: Any, travelling: Collection[str], /) -> None:
        frozen = self.client.module_watch.watch(module, self._gather)
        frozen.describe(travelling)  # now, while every rank takes part

    def _compare(self, module: Any, travelling: Collection[str]) -> None:
        self._watch(module, travelling)
        self.client.compare_module(travelling)

    def _changed(self, travelling: Collection[str]) -> list[str]:
        assert self.client.module_watch.frozen is not None
        found: list[Any] = [None] * dist.get_world_size()
        dist.all_gather_object(found, self.client.module_watch.frozen.changed(travelling))
        return sorted({name for names in found for name in names})

    def _download(self, _: dict[str, Any]) -> FLModel | None:
        return self.client.receive()

    def _fill(self, module: Any, received: FLModel) -> None:
        own, params = self._named(module), received.params or {}
        shapes = _of_rank_0({name: value.shape for name, value in params.items()})
        weights.check(module, shapes, self.client.config.include, begun=bool(received.current_round), own=own)
        if self.client.config.wire_dtype == KEEP:  # sharding may have widened the weights
            self._dtypes = {name: value.dtype for name, value in params.items()}
        for name in shapes:
            _scatter(params.pop(name, None), own[name])
        local = weights.named(module)
        received.params = {name: local[name] for name in shapes}

    def _kept(self, state: dict[str, Any], number: int, /) -> Any:
        path = self._file(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            torch.save(state, file)
            file.flush()
            sync_descriptor(file.fileno())
        sync_folder(path.parent)
        dist.barrier()  # no result counts before every rank has its file
        return {"round": number, "layout": self._describe_layout()}

    def _restored(self, keep: Any) -> dict[str, Any] | None:
        if (keep := _of_rank_0(keep and {key: keep.get(key) for key in ("round", "layout")})) is None:
            return None
        # Earlier releases kept no layout.
        if keep["round"] is None or keep["layout"] not in (None, self._describe_layout()):
            self._warn_of_other_layout()
            return None
        path = self._file(keep["round"])
        if lacking := _find_ranks(not path.exists()):
            cause = f"{LOST_KEEP}; {self.client.config.work} lacks it for the ranks {lacking}"
            self.client.report_defect(Defect(SITE_STATE_LOST, cause))
            return None
        saved = set(path.parent.iterdir())
        needed = _SAVED + self.client.config.overlaps  # the server may not have the last result yet
        for stale in saved - set(sorted(each for each in saved if each <= path)[-needed:]):
            stale.unlink()
        state: dict[str, Any] = torch.load(path, map_location="cpu", weights_only=True)
        return state

    def _file(self, number: int) -> Path:
        return self.client.config.work / f"shards-{dist.get_rank()}" / f"{number:06d}.pt"


def gather(tensor: Any) -> Any:
    """Return the whole of a DTensor, and any other tensor as it is."""
    if not isinstance(tensor, DTensor):
        return tensor
    shard: Any = tensor.detach()
    return shard.to(shard.device_mesh.device_type).full_tensor()  # it may be offloaded to the host


def _scatter(whole: torch.Tensor | None, own: torch.Tensor) -> None:
    """Write this rank's part of rank 0's tensor into its own."""
    device = own.device_mesh.device_type if isinstance(own, DTensor) else own.device
    value = torch.empty(own.shape, dtype=own.dtype, device=device) if whole is None else whole.to(device, own.dtype)
    dist.broadcast(value, src=0)
    if isinstance(own, DTensor):
        own.to_local().copy_(distribute_tensor(value, own.device_mesh, own.placements, src_data_rank=None).to_local())
    else:
        own.copy_(value)


def _find_ranks(applies: bool) -> list[int]:
    """Return the ranks that have passed True."""
    found: list[Any] = [None] * dist.get_world_size()
    dist.all_gather_object(found, applies)
    return [rank for rank, each in enumerate(found) if each]


def _of_rank_0(value: Any) -> Any:
    found = [value]
    dist.broadcast_object_list(found, src=0)
    return found[0]
