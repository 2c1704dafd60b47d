"""What `spec.privacy` means at one site: the noise that it adds, and the rosters for which it masks.  PURE"""

from __future__ import annotations

from typing import Any

from ..api import Privacy, Workflow
from ..api.config import Charged
from .differential_privacy.settings import noise_of
from .secure_aggregation.settings import masking_of


def protections(
    privacy: Privacy, workflow: Workflow, sites: int, examples: int | None, charged: Charged | None = None
) -> dict[str, Any]:
    """Return the fields of a SiteConfig for masks and noise. sites: of the job. examples: declared for this one."""
    noise = noise_of(privacy, workflow.rounds, examples)
    return {
        "masking": masking_of(privacy, workflow, sites),
        "noise": noise and noise.model_copy(update={"charged": charged}),
    }
