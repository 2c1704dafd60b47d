"""Terminal output of tables and live views: rich, sanitized by `text`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from rich.console import Console, ConsoleOptions, ConsoleRenderable, RenderableType, RenderHook
from rich.control import Control
from rich.segment import Segment

from .text.sanitize import lines


class Harmless:
    """A renderable whose text is sanitized after layout. For `rich.live.Live`, which bypasses the hook of `console`."""

    def __init__(self, inner: RenderableType) -> None:
        self._inner = inner

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        """Yield the sanitized segments."""
        for segment in console.render(self._inner, options):
            yield segment if segment.control else Segment(lines(segment.text), segment.style)


class _Filter(RenderHook):
    def process_renderables(self, renderables: list[ConsoleRenderable]) -> list[ConsoleRenderable]:
        """Wrap all renderables but rich's cursor movements."""
        return [each if isinstance(each, Control) else Harmless(each) for each in renderables]


def console(**options: Any) -> Console:
    """Return a console that sanitizes all output. options: of `rich.console.Console`."""
    made = Console(**options)
    made.push_render_hook(_Filter())
    return made
