"""The site builds without a warning, has every page in its navigation, and needs no other server."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What `make docs` makes: pages/ and site/. A broken link, image or anchor ends the build."""
    made = tmp_path_factory.mktemp("docs")
    command = [str(ROOT / "hack" / "docs"), str(Path(sys.executable).parent), str(made)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, re.sub(r"\x1b\[[0-9;]*m", "", done.stdout + done.stderr)
    return made


def entries(nav: Any) -> list[str]:
    """Every page of a navigation."""
    if isinstance(nav, str):
        return [nav]
    return [page for entry in (nav.values() if isinstance(nav, dict) else nav) for page in entries(entry)]


def test_every_page_is_in_the_navigation_once(folder: Path) -> None:
    nav = entries(tomllib.loads((ROOT / "docs" / "zensical.toml").read_text("utf-8"))["project"]["nav"])
    assert sorted(nav) == sorted(str(page.relative_to(folder / "pages")) for page in (folder / "pages").rglob("*.md"))


def test_every_link_of_the_site_leads_to_a_file(folder: Path) -> None:
    """The generator looks at links between pages; these are all, also those to scripts and manifests."""
    broken = [
        f"{page.relative_to(folder)}: {target}"
        for page in (folder / "site").rglob("*.html")
        if page.name != "404.html"
        for target in re.findall(r'(?:href|src)="(?!\w+:|#|//)([^"#?]+)', page.read_text("utf-8"))
        if not (page.parent / unquote(target)).is_file()
    ]
    assert broken == []


def test_no_page_loads_anything_from_another_server(folder: Path) -> None:
    loads = re.compile(r'<(?:script|img|iframe)[^>]*\ssrc="(?:https?:)?//|<link[^>]*\shref="(?:https?:)?//')
    assert [page.name for page in (folder / "site").rglob("*.html") if loads.search(page.read_text("utf-8"))] == []
