"""A custom aggregator: the median of all sites' models."""

import numpy as np

from fedjob.tensors.tree import in_memory
from fedjob.workflows.trees import array


def aggregate(model, updates, options):
    stacks = {name: [array(update.parts["params"], name) for update in updates] for name in model.layout.by_name}
    return in_memory({name: np.median(stack, axis=0).astype(stack[0].dtype) for name, stack in stacks.items()})
