"""Whether a script has read the params of a model that it received.  PURE"""

from __future__ import annotations

from dataclasses import fields
from typing import TYPE_CHECKING

_READS = frozenset({"params", "__dict__", "__reduce_ex__"})  # the last two serve vars(), copy and pickle


class ReadMark:
    """Notes each read of the attribute `params`. The mark is a slot, so that `vars` shows only a model's fields."""

    __slots__ = ("_is_read",)
    _is_read: bool

    if not TYPE_CHECKING:  # or type checkers would accept any attribute

        def __getattribute__(self, name: str) -> object:
            """Return an attribute."""
            if name in _READS:
                self._is_read = True
            return object.__getattribute__(self, name)

    def __repr__(self) -> str:
        """Format the fields of a dataclass. Printing a model does not count as reading it."""
        shown = [each.name for each in fields(self) if each.repr]  # type: ignore[arg-type]
        values = ", ".join(f"{name}={object.__getattribute__(self, name)!r}" for name in shown)
        return f"{type(self).__qualname__}({values})"

    def __getstate__(self) -> dict[str, object]:
        """Leave the mark out of copies and pickles."""
        return self.__dict__


def mark_unread(model: ReadMark) -> None:
    """Forget the reads so far."""
    model._is_read = False


def mark_read(model: ReadMark) -> None:
    """Count the params as read."""
    model._is_read = True


def is_read(model: ReadMark) -> bool:
    """Return whether the params were read since `mark_unread`."""
    return model._is_read
