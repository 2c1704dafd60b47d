"""What all pages share: sections of charts, the templates' environment, and writing the file.

A page includes plotly's script, and a Content-Security-Policy that forbids the browser to load anything. Text from
users (sites, metrics, messages) is escaped by jinja in the page and by `plots.escaped` in the figures, and sanitized by
`text` in both.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedjob.base.files import atomic_write
from fedjob.base.text.formatting import (
    bytes_text,
    count_text,
    metric_text,
    names_text,
    plural,
    seconds_text,
    share_text,
)
from fedjob.base.text.sanitize import lines
from fedjob.results.report.plots import Chart


@dataclass(frozen=True)
class Section:
    """A heading with its charts. travel: whether the table of traffic follows. is_collapsed: at the page's end."""

    title: str
    note: str
    charts: tuple[Chart, ...]
    travel: bool = False
    is_collapsed: bool = False


def in_rows(drawn: Sequence[Chart]) -> tuple[Chart, ...]:
    """Order charts in rows of two, then the wide ones. One that would leave half a row empty becomes wide."""
    beside = [each for each in drawn if not each.wide]
    if len(beside) % 2:
        beside[-1] = replace(beside[-1], wide=True)
    return (*beside, *(each for each in drawn if each.wide))


def fill(template: str, **values: object) -> str:
    """Return the HTML of a template of this package."""
    # Imported here, as they take half a second and `fedjob run` imports this module when it starts.
    from jinja2 import Environment, PackageLoader, StrictUndefined
    from plotly.offline import get_plotlyjs

    environment = Environment(
        loader=PackageLoader("fedjob.results.report", "."),
        autoescape=True,
        finalize=_harmless,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {
        "bytes": bytes_text,
        "seconds": seconds_text,
        "metric": metric_text,
        "count": count_text,
        "names": names_text,
        "plural": plural,
        "share": share_text,
    }
    return environment.get_template(template).render(plotly=get_plotlyjs(), **values)


def _harmless(value: object) -> object:
    """Sanitize text that the template prints; leave markup as it is."""
    return lines(value) if type(value) is str else value


def write(target: Path, page: str) -> Path:
    """Replace a file atomically, through a link if it is one, and return `target`. Raises OSError."""
    if target.exists() and not target.is_file():  # a rename would replace a pipe or a device
        target.write_text(page, encoding="utf-8")
        return target
    atomic_write(Path(os.path.realpath(target)), page.encode(), durable=False)
    return target
