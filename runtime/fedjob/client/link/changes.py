"""A condition whose waiting threads can be woken by topic, since each needless wake-up costs as much as a message."""

from __future__ import annotations

import threading
from collections.abc import Hashable
from typing import override


class Changes(threading.Condition):
    """A condition with a further one for each topic, on the same reentrant lock. `notify_all` wakes all of them."""

    def __init__(self) -> None:
        self._shared = threading.RLock()
        super().__init__(self._shared)
        self._topics: dict[Hashable, threading.Condition] = {}

    def about(self, topic: Hashable) -> threading.Condition:
        """Return the condition of a topic. The caller holds the lock."""
        if topic not in self._topics:
            self._topics[topic] = threading.Condition(self._shared)
        return self._topics[topic]

    @override
    def notify_all(self) -> None:
        """Wake every waiting thread."""
        super().notify_all()
        for condition in self._topics.values():
            condition.notify_all()
