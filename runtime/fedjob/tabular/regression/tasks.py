"""The requests of a regression, and what a site says at the roll call.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final, Literal

from pydantic import Field

from ...api.limits import REGRESSION_PARAMETERS, TERM_NAME
from ...privacy.secure_aggregation.roster import to_json
from ..own_comparison import Pooled

TERMS: Final = "terms"  # in the meta of an answer to the roll call
OFFERS_RESIDUALS: Final = "offers_residuals"  # likewise: true if the site sends them for `adapts_errors`
FINDS_MISTAKES: Final = "finds_mistakes"  # likewise: true if the site answers the subject "Mistakes"
TermNames = Annotated[
    tuple[Annotated[str, Field(min_length=1, max_length=TERM_NAME.value, pattern=r"^[^\x00-\x1f\x7f-\x9f]+$")], ...],
    Field(max_length=REGRESSION_PARAMETERS.value),
]
Subject = Literal["", "Survey", "Products", "Leverage", "Residuals", "Mistakes"]
_OF_EVERY_RELEASE: Final = ("iteration", "centres", "coefficients", "own_effects")


@dataclass(frozen=True)
class Request:
    """What a task asks for. Without a subject: the `Totals` in iteration 0, else the `Derivatives`.

    centres: to subtract from the columns, so that the sums keep their precision. own_effects: the sites with a
    coefficient of their own; those come last.
    subject: the `Survey`, a step of the pooled `leverage` check, the products of the score residuals, or whether each
    column has a mistake; see `find_mistakes`. moments: for that, those of all sites, which only masks need.
    checksum: for the survey; see `Member.is_copy_of_all`. whitenings: see `leverage`; each is flat.
    of_covariance: the check is that of `covariance`, not of the design.
    """

    iteration: int = 0
    centres: tuple[float, ...] = ()
    coefficients: tuple[float, ...] = ()
    own_effects: tuple[str, ...] = ()
    subject: Subject = ""
    checksum: int = 0
    whitenings: tuple[tuple[float, ...], ...] = ()
    of_covariance: bool = False
    moments: tuple[Pooled, ...] = ()

    @property
    def name(self) -> str:
        """The name of its sum, which a site answers only once under masks."""
        if not self.subject:
            return f"iteration {self.iteration}"
        return f"{self.subject} {len(self.whitenings)}" + " of the covariance" * self.of_covariance

    def encode(self) -> bytes:
        """Return its bytes. Without a subject they are the same in every release, as a site may have recorded them."""
        return to_json({name: value for name, value in vars(self).items() if value or name in _OF_EVERY_RELEASE})
