"""A failure as data: its reason and its site, beside the message for people.  PURE

Programs decide by reasons, sites and values, never by a message, whose wording may change in any release. What an
earlier release has only stored in a message, `earlier_messages` turns into the same data.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

Values = Mapping[str, int]
"""The numbers in a job's failure that a program needs, by name."""
RAN_SECONDS: Final = "ranSeconds"
"""With DeadlineExceeded: the running time after which the server has given up."""

_REASON: Final = re.compile("[A-Z][A-Za-z0-9]{0,63}")


@dataclass(frozen=True)
class Failure:
    """What went wrong.

    reason: a CamelCase word that programs may rely on. message: for people.
    site: the party that the failure counts against, if it names one.
    """

    reason: str
    message: str = ""
    site: str = ""

    @classmethod
    def from_text(cls, text: str, reason: str, site: str = "") -> Failure:
        """Return the failure whose text has traveled with its reason and site beside it.

        Such a text usually begins by repeating both, which the message then omits.
        """
        return cls(reason, text.removeprefix(_heading(site, reason)), site)

    def __str__(self) -> str:
        return _heading(self.site, self.reason) + self.message


def is_reason(word: object) -> bool:
    """Return whether an untrusted value has the form of a reason."""
    return isinstance(word, str) and _REASON.fullmatch(word) is not None


def _heading(site: str, reason: str) -> str:
    return "".join(f"{part}: " for part in (site, reason) if part)
