"""The manual is short, and its index is complete."""

import re

from harness.sources import ROOT

DOCS = ROOT / "docs"
PAGES = sorted(DOCS.rglob("*.md"))
GENERATED = re.compile(r"Generated .*do not edit|<!-- (Generated|printed by) ", re.IGNORECASE)


def test_the_index_links_to_every_page():
    linked = {DOCS / target for target in re.findall(r"\]\(([^)#]+)", (DOCS / "index.md").read_text())}
    assert set(PAGES) - linked == {DOCS / "index.md"}


def test_the_written_pages_stay_within_their_budget():
    written = [text for page in PAGES if not GENERATED.search(text := page.read_text())]
    assert sum(len(text.split()) for text in written) <= 94_000
