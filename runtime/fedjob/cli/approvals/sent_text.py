"""What has left a site, as text for its administrator.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from ...base.text.formatting import bytes_text, plural
from ...base.text.sanitize import one_line
from ...trust.approvals.sent import Amount, Sent
from .page import Page

_MOST_PURPOSE_BYTES = 40


def add_sent(page: Page, sent: Sent) -> None:
    """Add what was sent in total, and after the permission ended."""
    page.add_heading("What has left the site")
    totals = f"updates in {plural(sent.rounds, 'round')}, {bytes_text(sent.size_bytes)}"
    if sent.is_exact:
        page.add_row("In total", totals)
    else:
        page.add_row("In total", f"at least {totals}" if sent.size_bytes or sent.rounds else "UNKNOWN")
    page.add_rows("", _list_amounts(sent.total or ()))
    if sent.stopped is None:
        return
    page.add_row("Allowed until", _write_time(sent.stopped))
    if sent.ran_until is not None:
        page.add_row("Ran until", f"{_write_time(sent.ran_until)} at the latest")
    if sent.after_stop is not None:
        page.add_rows("Afterwards", _list_amounts(sent.after_stop) or ["the audit log has no transfer"])
    elif sent.may_have_run:
        page.add_row("Afterwards", "UNKNOWN: a script may have sent more; the clients' logs list each transfer")
    else:
        page.add_row("Afterwards", "nothing, as no script ran")


def _list_amounts(amounts: Sequence[Amount]) -> list[str]:
    return [
        f"{one_line(each.purpose, _MOST_PURPOSE_BYTES)}: {plural(each.count, 'transfer')}, {bytes_text(each.size_bytes)}"
        for each in amounts
    ]


def _write_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
