"""The study of a job, as the views of a site and of the hub have it.  PURE"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Description:
    """The study of a job, in its author's words. No token covers them."""

    title: str
    purpose: str | None
    ethics_reference: str | None


def describe_study(title: str, purpose: str | None, ethics_reference: str | None) -> Description:
    """Return a study for display. Only its purpose has several lines, but YAML's block styles add line ends anywhere."""
    return Description(_join_lines(title), purpose, ethics_reference and _join_lines(ethics_reference))


def _join_lines(text: str) -> str:
    return text.strip("\n").replace("\n", " ")
