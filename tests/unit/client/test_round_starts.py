"""Samples of weights: the shortcuts for float32 give what the general comparisons give."""

import numpy as np
import pytest
import torch

from fedjob.client.weights.round_starts import Sample, holds, take_sample

WEIGHT = torch.randn(40, 30, generator=torch.Generator().manual_seed(0))


def test_a_sample_does_not_depend_on_the_form_of_a_tensor():
    forms = [WEIGHT, torch.nn.Parameter(WEIGHT), WEIGHT.double(), WEIGHT.t().contiguous().t(), WEIGHT.clone().numpy()]
    assert len({take_sample(each).digest for each in forms}) == 1


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16])
def test_a_rounded_weight_holds_the_received_one(dtype):
    received = take_sample(WEIGHT)
    assert holds(take_sample(WEIGHT.to(dtype)), received)
    assert not holds(take_sample((WEIGHT * 1.1).to(dtype)), received)


def test_all_nans_count_as_one_magnitude():
    assert not Sample(8, np.full(8, np.nan, np.float32)).is_varied
    assert Sample(4, np.array([np.nan, 1, -1, 2], np.float32)).is_varied
