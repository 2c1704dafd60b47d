"""The output of `fedjob data catalog`.  PURE"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from pydantic.alias_generators import to_camel

from ...base.text.sanitize import one_line
from ...cluster.catalogs.columns import HEADINGS, describe_columns
from ...cluster.catalogs.records import Catalog
from ..cluster import table

_WIDTH = 100


def describe_sites(catalogs: Sequence[Catalog]) -> Iterator[str]:
    """Yield the lines of a table of all sites' datasets."""
    if not catalogs:
        yield "No site is open to this namespace; choose another with -n, or ask the hub's administrator."
        return
    rows = [["SITE", "DATA", "VERSION", "COLUMNS", "DESCRIPTION"]]
    for catalog in catalogs:
        for data in catalog.data.values():
            columns = str(len(describe_columns(data.schema))) if data.schema else ""
            rows.append([catalog.site, data.name, data.version, columns, one_line(data.description, 60)])
        if not catalog.data:
            rows.append([catalog.site, "<not published>", "", "", ""])
    yield table.text(rows)
    yield f"\nDefault image: {catalogs[0].runtime_image}"


def describe_site(catalog: Catalog) -> Iterator[str]:
    """Yield the lines about one site's datasets and rules."""
    for data in catalog.data.values():
        yield f"Data {data.name}" + (f", version {data.version}" if data.version else "")
        yield from _wrap("", data.description)
        if data.schema:
            headings = [heading.upper() for heading in HEADINGS]
            yield textwrap.indent(table.text([headings, *describe_columns(data.schema)]), "  ")
        yield ""
    for rule in catalog.rules:
        yield f"Rule {rule.name}, with {rule.approval.lower()} approval"
        yield from _wrap("images      ", ", ".join(rule.images))
        yield from _wrap("workflows   ", ", ".join(rule.workflows))
        yield from _wrap("data        ", ", ".join(rule.data))
        yield ""
    if not (catalog.has_all_data and catalog.has_all_rules):
        yield f"{catalog.site} may have data or rules that it does not publish."
    yield f"Default image: {catalog.runtime_image}"


def to_document(catalog: Catalog) -> dict[str, Any]:
    """Return a catalog for `-o json`."""
    return {to_camel(name): value for name, value in asdict(catalog).items()}


def _wrap(label: str, text: str) -> list[str]:
    indent = f"  {label}"
    return textwrap.wrap(
        one_line(text), _WIDTH, initial_indent=indent, subsequent_indent=" " * len(indent), break_long_words=False,
        break_on_hyphens=False,
    )  # fmt: skip
