"""The requests of a regression, and what a site says at the roll call.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final, Literal

from pydantic import Field

from ...api.limits import REGRESSION_PARAMETERS, TERM_NAME
from ...privacy.secure_aggregation.roster import to_json
from ..own_comparison import Pooled

TERMS: Final = "terms"  # in the meta of an answer to the roll call
CHECKS_CELLS: Final = "checks_cells"  # likewise: true if the site answers every subject
TermNames = Annotated[
    tuple[Annotated[str, Field(min_length=1, max_length=TERM_NAME.value, pattern=r"^[^\x00-\x1f\x7f-\x9f]+$")], ...],
    Field(max_length=REGRESSION_PARAMETERS.value),
]
Subject = Literal["", "Survey", "Products", "Leverage", "Residuals", "Mistakes", "Cells", "Contributors"]
Cell = tuple[tuple[int, float], ...]
"""The indicator of some rows as a combination of categories, each with its position in `Cells` and its factor."""
_OF_EVERY_RELEASE: Final = ("iteration", "centres", "coefficients", "own_effects")


@dataclass(frozen=True)
class Request:
    """What a task asks for. Without a subject: the `Totals` in iteration 0, else the `Derivatives`.

    centres: to subtract from the columns, so that the sums keep their precision. own_effects: the sites with a
    coefficient of their own; those come last.
    subject: the `Survey`, a step of the pooled `leverage` check, the products of the score residuals, or whether each
    column has a mistake; see `find_mistakes`. moments: for that, those of all sites, which only masks need.
    cells: for the subjects "Cells" and "Contributors"; see `site.cells`. cell_means: for the latter, the mean outcome,
    weight and weighted exposure in each. within_sites: the cells are those of the estimate within sites.
    checksum: for the survey; see `Member.is_copy_of_all`. whitenings: see `leverage`; each is flat.
    of_covariance: the check is that of `covariance`, not of the design. of_all_columns: it is that of all columns,
    without weights.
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
    of_all_columns: bool = False
    cells: tuple[Cell, ...] = ()
    cell_means: tuple[tuple[float, float, float], ...] = ()
    within_sites: bool = False

    @property
    def name(self) -> str:
        """The name of its sum, which a site answers only once under masks."""
        if not self.subject:
            return f"iteration {self.iteration}"
        name = f"{self.subject} {len(self.whitenings)}"
        return name + " of the covariance" * self.of_covariance + " of all columns" * self.of_all_columns

    def encode(self) -> bytes:
        """Return its bytes. Without a subject they are the same in every release, as a site may have recorded them."""
        return to_json({name: value for name, value in vars(self).items() if value or name in _OF_EVERY_RELEASE})
