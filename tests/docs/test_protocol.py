"""The page of the protocol says what the code does."""

from __future__ import annotations

from pathlib import Path

from fedjob.api.limits import INLINE_BYTES
from fedjob.transport.objects.chunks import CHUNK_BYTES, WINDOW_CHUNKS
from fedjob.transport.objects.windows import MOST_CHUNKS

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/contributing/protocol.md").read_text(encoding="utf-8")


def test_the_page_has_the_figures() -> None:
    text = " ".join(PAGE.split())
    assert f"in chunks of {CHUNK_BYTES >> 20} MiB" in text
    assert f"Objects of up to {INLINE_BYTES.value >> 10} KiB together" in text
    assert f"{WINDOW_CHUNKS} by default, up to {MOST_CHUNKS} on a high-latency link" in text
