"""What statistics and regression have in common: columns, categories, and where thresholds apply."""

from collections.abc import Iterator
from typing import Annotated, Literal
from unicodedata import normalize

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, Part

ColumnName = Annotated[
    str, Field(min_length=1, max_length=128, pattern=r"^[^\x00\t\n\r]+$", title="a column name on one line")
]
Category = Annotated[str, Field(min_length=1, max_length=128, pattern=r"^[^\x00\t\n\r]+$", title="text on one line")]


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
