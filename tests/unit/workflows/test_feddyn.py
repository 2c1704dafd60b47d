"""Laws of FedDyn. A site's shift is -g_k."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose
from pydantic import ValidationError

from fedjob.testing import Faults, run
from harness.quadratics import START, error, optimum, sites, workflow


@pytest.mark.usefixtures("_majority_quorum")
def test_law_h_is_the_mean_of_the_sites_states() -> None:
    clients = sites()
    run(workflow("FedDyn", 4, alpha=0.7), START, clients, faults=Faults(silent={"s1": frozenset({1})}))
    h = 0.7 * (np.mean([site.seen[2][2] for site in clients.values()], 0) - clients["s0"].seen[3][0])
    assert_allclose(h, np.mean([-site.seen[3][1] for site in clients.values()], 0), rtol=1e-12)


def test_law_after_an_exact_solve_the_state_is_the_local_gradient(network: Any) -> None:
    clients = sites(steps=150, lr=0.3)
    network(workflow("FedDyn", 3, alpha=0.7), START, clients)
    for site in clients.values():
        assert_allclose(-site.seen[2][1], site.gradient(site.seen[1][2]), rtol=1e-12)


@pytest.mark.integration
def test_law_it_finds_the_optimum_with_three_of_eight_sites() -> None:
    clients = sites(8, steps=15, lr=0.3)
    assert error(run(workflow("FedDyn", 80, sampled=3, alpha=1.5), START, clients), optimum(clients)) < 1e-5


def test_an_alpha_of_zero_is_refused() -> None:
    with pytest.raises(ValidationError, match="alpha"):
        workflow("FedDyn", 1, alpha=0)
