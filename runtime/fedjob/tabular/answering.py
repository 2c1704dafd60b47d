"""A site that runs no training loop, and only answers the server's requests for sums."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NoReturn

from ..api.config import SiteConfig
from ..errors import PeerFailed
from ..workflows.peers import Handler
from ..workflows.requests import ANSWERED

if TYPE_CHECKING:
    from ..client.client import Client


def answer_requests(client: Client, kinds: Iterable[str], handler: Handler) -> None:
    """Answer tasks of these kinds until the job is complete."""
    for kind in kinds:
        client.serve(kind, handler, if_gone={ANSWERED: ""})
    while client.receive() is not None:
        client.skip(f"{client.config.workflow['type']} has no such task")


def decline_requests(client: Client, kinds: Iterable[str], why: str) -> None:
    """Decline every task. A script that ended instead would be restarted, only to read the same table again."""
    answer_requests(client, kinds, lambda *_: refuse(client.config, "Declined", why))


def refuse(config: SiteConfig, reason: str, why: str) -> NoReturn:
    """Decline the task that is being answered."""
    raise PeerFailed(config.site, reason, why)
