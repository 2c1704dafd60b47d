"""The failure of a request, in words for the person who has made it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass
class Problem(Exception):  # noqa: N818 - as in RFC 9457
    """status: of the HTTP response. advice: what to do next. detail: for an administrator.

    link: text and target of a next step; a target without a scheme is relative to the console.
    """

    status: int
    title: str
    advice: str
    detail: str = ""
    link: tuple[str, str] | None = ("Go to the start page", "")


def not_found() -> Problem:
    """Return the problem of a page that does not exist, or that the person may not see."""
    advice = "The job may have been deleted, or it belongs to a team that you are not a member of."
    return Problem(404, "There is no such page", advice)
