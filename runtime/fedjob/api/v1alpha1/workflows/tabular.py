"""What statistics and regression have in common: columns, categories, and where thresholds apply."""

import math
from collections.abc import Iterator
from typing import Annotated, Any, Final, Literal
from unicodedata import normalize

from pydantic import BeforeValidator, Field

from fedjob.api.v1alpha1.fields import Broken, Part

CODE_TYPES: Final[list[Any]] = ["boolean", "number", "string"]  # in the JSON schema, of text that needs no quotes


def _spell_code(code: Any) -> object:
    """Return a number or a boolean, also one of NumPy, as text. Job files keep their own spelling instead."""
    value = code.item() if getattr(code, "shape", None) == () else code
    if isinstance(value, bool):
        return str(value).lower()
    is_integer = isinstance(value, int) and abs(value) < 2**63
    is_finite_float = isinstance(value, float) and math.isfinite(value)
    return str(value) if is_integer or is_finite_float else code


ColumnName = Annotated[
    str, Field(min_length=1, max_length=128, pattern=r"^[^\x00\t\n\r]+$", title="a column name on one line")
]
Category = Annotated[
    str,
    Field(
        min_length=1,
        max_length=128,
        pattern=r"^[^\x00\t\n\r]+$",
        title="text on one line",
        json_schema_extra={"type": CODE_TYPES},
    ),
    BeforeValidator(_spell_code),
]


def is_unset(value: object) -> bool:
    """Return whether to omit an option from a dump, so that jobs without it keep their digests and run at older sites."""
    return not value


class ThresholdOptions(Part):
    """Options of a workflow whose figures must each describe a minimum number of rows."""

    thresholds: Literal["PerSite", "Pooled"] | None = Field(
        default=None,
        exclude_if=is_unset,
        description="Which rows minCount applies to. PerSite: those of each site. Pooled: those of all sites together, "
        "so that small sites can take part. The server then reads small pooled cells before it suppresses them. Pooled "
        "needs secure aggregation and each site's consent in its policy, and gives no results by site. Default: PerSite.",
    )

    @property
    def is_pooled(self) -> bool:
        """Whether the server applies the thresholds, to the rows of all sites together."""
        return self.thresholds == "Pooled"


def repeated_categories(categories: tuple[str, ...]) -> Iterator[Broken]:
    """Yield the broken rule if two categories are the same text, in any Unicode form."""
    if len({normalize("NFC", category) for category in categories}) < len(categories):
        yield Broken(("categories",), categories, "each category once")
