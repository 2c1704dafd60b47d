"""The study of a job, as the views of a site and of the hub have it.  PURE"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Description:
    """The study of a job, in its author's words. No token covers them."""

    title: str
    purpose: str | None
    ethics_reference: str | None
