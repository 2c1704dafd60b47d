"""The page of the protocol says what the code does."""

from __future__ import annotations

import re
from pathlib import Path

from fedjob.api.limits import INLINE_BYTES
from fedjob.transport.objects.chunks import CHUNK_BYTES, WINDOW_CHUNKS
from fedjob.transport.objects.windows import MOST_CHUNKS
from fedjob.transport.wire.versions import NEWEST, OLDEST

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/contributing/protocol.md").read_text(encoding="utf-8")


def test_the_page_has_all_versions_and_figures() -> None:
    assert [int(n) for n in re.findall(r"^\| (\d+) \| (?:from )?0\.\d+ \|", PAGE, re.M)] == list(
        range(OLDEST, NEWEST + 1)
    )
    text = " ".join(PAGE.split())
    assert f"This version speaks {OLDEST} to {NEWEST}." in text
    assert f"in chunks of {CHUNK_BYTES >> 20} MiB" in text
    assert f"Objects of up to {INLINE_BYTES.value >> 10} KiB together" in text
    assert f"{WINDOW_CHUNKS} by default, up to {MOST_CHUNKS} on a high-latency link" in text
