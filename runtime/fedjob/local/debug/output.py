"""What the scripts print: in the terminal under the name of their site, and in that site's log."""

from __future__ import annotations

import contextlib
import io
from pathlib import Path
from typing import TextIO


class Output:
    """Knows whose text is being written. site: the one that runs; "" for the server."""

    def __init__(self, logs: Path) -> None:
        self.site = ""
        self._logs = logs
        self._headed = ""  # the site of the last text

    def write(self, stream: TextIO, text: str) -> int:
        """Write text, after a heading if the last text was another site's."""
        if not isinstance(text, str) or not text:  # click probes a stream with these
            return stream.write(text)
        if self.site:
            if self.site != self._headed:
                stream.write(f"--- site {self.site} ---\n")
            with contextlib.suppress(OSError), (self._logs / f"{self.site}.log").open("ab") as log:
                log.write(text.encode(errors="backslashreplace"))
        self._headed = self.site
        return stream.write(text)


class Stream(io.TextIOWrapper):
    """Standard output or error. All sites have the same object, as libraries keep the one that they see first."""

    def __init__(self, stream: TextIO, descriptor: int, output: Output) -> None:
        super().__init__(io.FileIO(descriptor, "w", closefd=False), encoding="utf-8", errors=stream.errors)
        self._stream = stream
        self._output = output

    def write(self, text: str) -> int:
        """See `TextIO.write`."""
        count = self._output.write(self._stream, text)
        self._stream.flush()
        return count
