"""The proximal term of FedProx for PyTorch. The server's side is FedAvg.

The workflow FedProx adds this term itself, through `FLModel.correction`: use one of the two.

Li, Sahu, Zaheer, Sanjabi, Talwalkar, Smith: Federated Optimization in Heterogeneous Networks, MLSys 2020, section 3.2.
"""

from __future__ import annotations

import math

import torch

from ..client import site_config


class PTFedProxLoss(torch.nn.Module):
    """The term μ/2 ‖w - w_t‖², to be added to a site's loss. Raises ValueError for an invalid μ."""

    def __init__(self, mu: float = 0.01) -> None:
        super().__init__()
        if not 0 <= mu < math.inf:
            raise ValueError(f"PTFedProxLoss: mu is {mu}, expected a finite number of at least 0")
        self.mu = mu
        config = site_config()
        workflow = config.workflow if config is not None else {}
        self._is_added_by_job = workflow.get("type") == "FedProx" and workflow["options"]["mu"] > 0

    def forward(self, trained: torch.nn.Module, received: torch.nn.Module) -> torch.Tensor:
        """Return the term as a scalar. received: a copy of the global model w_t, which gets no gradient.

        Raises ValueError in a FedProx job, which adds the term itself.
        """
        if self._is_added_by_job and self.mu > 0 and torch.is_grad_enabled():  # a script may just log the term
            fix = "remove it from the script, or set spec.workflow.type to FedAvg"
            raise ValueError(f"PTFedProxLoss: the workflow FedProx adds this term too, so it would count twice; {fix}")
        pairs = zip(trained.parameters(), received.parameters(), strict=True)
        return self.mu / 2 * torch.stack([(w - w_t.detach()).square().sum() for w, w_t in pairs]).sum()
