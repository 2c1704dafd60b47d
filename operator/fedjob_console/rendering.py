"""The console's templates and static files. Every text that a template prints is escaped, and has no hidden character."""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache
from importlib.resources import files
from typing import Any

from jinja2 import Environment, PackageLoader, StrictUndefined

from fedjob.base.text.formatting import bytes_text, count_text, metric_text, names_text, plural, seconds_text
from fedjob.base.text.reveal import reveal, reveal_line, reveal_prose, split_lines
from fedjob.results.report import picture
from fedjob.trust.policy.budgets import shown

from . import hub_wording, wording


def render(template: str, values: Mapping[str, Any]) -> str:
    """Return the HTML of a template."""
    return _create_environment().get_template(f"{template}.html.j2").render(values)


@cache
def read_static_files() -> dict[str, tuple[str, str]]:
    """Return the content type and the text of each static file, by its name."""
    own = files("fedjob_console") / "static"
    sheets = [
        (files("fedjob.results.report") / "style.css").read_text(encoding="utf-8"),
        picture.write_theme_rules(".curve"),
        (own / "console.css").read_text(encoding="utf-8"),
    ]
    return {
        "console.css": ("text/css", "\n".join(sheets)),
        "refresh.js": ("text/javascript", (own / "refresh.js").read_text(encoding="utf-8")),
        "icon.svg": ("image/svg+xml", (own / "icon.svg").read_text(encoding="utf-8")),
    }


@cache
def _create_environment() -> Environment:
    environment = Environment(
        loader=PackageLoader("fedjob_console"),
        autoescape=True,
        finalize=_reveal_text,
        undefined=StrictUndefined,
        auto_reload=False,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.globals["static_version"] = hashlib.sha256(repr(read_static_files()).encode()).hexdigest()
    environment.globals["wording"] = wording
    environment.globals["hub_wording"] = hub_wording
    environment.filters |= {
        "bytes": bytes_text,
        "command": shlex.join,
        "count": count_text,
        "exact": reveal,
        "epsilon": shown,
        "json": _write_json,
        "line": reveal_line,
        "lines": split_lines,
        "metric": metric_text,
        "names": names_text,
        "plural": plural,
        "seconds": seconds_text,
        "time": _write_time,
        "exact_time": _write_exact_time,
    }
    return environment


def _reveal_text(value: object) -> object:
    """Make the hidden characters of a text visible. Code needs a stricter filter first: `exact`, `line` or `json`."""
    return reveal_prose(value) if type(value) is str else value


def _write_json(value: object) -> str:
    return reveal(json.dumps(value, ensure_ascii=False))


def _write_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M} UTC"


def _write_exact_time(time: datetime) -> str:
    return f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
