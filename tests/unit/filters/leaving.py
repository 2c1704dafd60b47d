"""An update as it leaves a site without filters, for tests."""

from __future__ import annotations

from fedjob.client.filters import passed, stages
from fedjob.model import ParamsType
from fedjob.tensors.safetensors import Encoder
from fedjob.tensors.tree import Tree


def outgoing(update: Encoder, dtype: str, received: Tree | None = None, kind: ParamsType = ParamsType.FULL) -> Encoder:
    """Return an update as it travels: rounded, and as a difference if the received model is given."""
    return passed(update, kind, received, stages([], dtype, differs=received is not None))[0]
