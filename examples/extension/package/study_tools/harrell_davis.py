"""The Harrell–Davis median of each weight: a smooth estimate that gives outlying sites little influence."""

import numpy as np
from scipy.stats import beta

from fedjob.workflows.aggregation import combine


def aggregate(_model, updates, _options):
    count = len(updates)
    shape = (count + 1) / 2
    weights = np.diff(beta.cdf(np.arange(count + 1) / count, shape, shape))

    def estimate(*blocks):
        return weights @ np.sort(blocks, axis=0)

    return combine(estimate, *(update.parts["params"] for update in updates))
