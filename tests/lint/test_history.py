"""The pages describe the current release, and the changelog stays short."""

from __future__ import annotations

import re

import pytest

from harness.sources import ROOT, offenders

# Pages about compatibility, and those that describe how it is tested or measured.
EXEMPT = (
    "docs/guides/hub-admin/upgrade.md",
    "docs/reference/versioning.md",
    "docs/contributing/protocol.md",
    "docs/reference/benchmarks.md",
    "docs/contributing/architecture.md",
    "docs/contributing/benchmarks.md",
    "docs/contributing/style.md",
)
HISTORY = re.compile(
    r"(?<![\w.])0\.\d+\.0(?!\w|\.\d)|\b(?:fedjob|release) 0\.\d+|\b0\.\d+ (?:or|and) (?:earlier|older)"
    r"|\b(?:earlier|older|previous) releases?\b|\bbefore this feature\b",
    re.IGNORECASE,
)


def history(page: str) -> list[str]:
    """Return a page's mentions of releases. Commands may name a version, and generated pages repeat docstrings."""
    if re.search(r"Generated .*do not edit", page, re.IGNORECASE):
        return []
    prose = re.sub(r"```.*?```|`[^`]*`|:0\.\d+\.0|\]\([^)]*\)", "", page, flags=re.DOTALL)
    return HISTORY.findall(" ".join(prose.split()))


def test_only_the_pages_on_compatibility_speak_of_earlier_releases() -> None:
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/*/README.md")]
    assert offenders(history, [page for page in pages if str(page.relative_to(ROOT)) not in EXEMPT]) == {}


@pytest.mark.parametrize("planted", ["A site of 0.3.0.", "With fedjob 0.2, it fails.", "Servers of earlier\nreleases"])
def test_a_planted_mention_is_found(planted: str) -> None:
    assert history(planted)


def test_the_changelog_of_each_release_fits_two_screens_and_its_steps_one() -> None:
    _, *releases = re.split(r"^## ", (ROOT / "CHANGELOG.md").read_text(encoding="utf-8"), flags=re.MULTILINE)
    assert releases
    for release in releases:
        steps = release.partition("### Upgrade steps")[2].partition("\n### ")[0]
        assert len(release.replace(steps, "").split()) <= 1200, release.partition("\n")[0]
        assert len(steps.split()) <= 600, release.partition("\n")[0]
