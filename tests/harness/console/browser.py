"""Debian's Chromium under Playwright, with axe-core and screenshots."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.patience import SCALE
from harness.sources import ROOT

from .keycloak import PASSWORD

TOOLS = "FEDJOB_BROWSER"  # the variable with the folder that hack/browser prints
PICTURES = ROOT / "build" / "console"
_OFFLINE = "--disable-quic --no-first-run --disable-background-networking --disable-component-update --disable-sync"
_DESKTOP, _PHONE = {"width": 1100, "height": 560}, {"width": 360, "height": 700}
_FIND_VIOLATIONS = """async () => (await axe.run()).violations
  .filter(each => ["serious", "critical"].includes(each.impact))
  .map(each => `${each.id}: ${each.nodes.map(node => node.target).join(", ")}`)"""


@dataclass
class Browser:
    """faults: what the inspections and the pages' consoles have reported."""

    chromium: Any
    axe: str
    faults: list[str] = field(default_factory=list)

    def open(self, url: str) -> Any:
        """Return a page in a new browser profile."""
        context = self.chromium.new_context(viewport=_DESKTOP, ignore_https_errors=True)
        context.set_default_timeout(120_000 * SCALE)
        context.on("dialog", lambda dialog: self.faults.append(f"a script has run: {dialog.message}"))
        context.on("weberror", lambda error: self.faults.append(str(error.error)))
        page = context.new_page()
        page.goto(url)
        return page

    def log_in(self, url: str, user: str) -> Any:
        """Return the page of a new browser profile, after a login at Keycloak."""
        page = self.open(url)
        page.fill("#username", user)
        page.fill("#password", PASSWORD)
        page.click("#kc-login")
        page.wait_for_selector("main#main")
        page.on("console", self._note_message)
        return page

    def _note_message(self, message: Any) -> None:
        if "Content Security Policy" in message.text:
            self.faults.append(message.text)

    def inspect(self, page: Any, name: str) -> None:
        """Check the accessibility and the width of a page, and take screenshots: on a phone in dark, then in light."""
        page.evaluate(self.axe)
        for suffix, viewport, scheme in (("-phone", _PHONE, "dark"), ("", _DESKTOP, "light")):
            page.set_viewport_size(viewport)
            page.emulate_media(color_scheme=scheme)
            self.faults += [f"{name}{suffix}: {each}" for each in page.evaluate(_FIND_VIOLATIONS)]
            if page.evaluate("document.documentElement.scrollWidth") > viewport["width"]:
                self.faults.append(f"{name}{suffix}: wider than the screen")
            page.screenshot(path=PICTURES / f"{name}{suffix}.png", full_page=True, caret="initial")
        if page.locator(".technical").count():
            top = page.evaluate("document.querySelector('.technical').getBoundingClientRect().top + scrollY")
            summary = {"x": 0, "y": 0, "width": _DESKTOP["width"], "height": top}
            page.screenshot(path=PICTURES / f"{name}-summary.png", full_page=True, clip=summary, caret="initial")


@contextlib.contextmanager
def launched(folder: Path, enter: Sequence[str]) -> Iterator[Browser]:
    """Run Chromium inside the block. enter: the prefix that enters its network."""
    from playwright.sync_api import sync_playwright  # only the nightly tests have it

    (program := folder / "chromium").write_text(
        f'#!/bin/sh\nexec {shlex.join([*enter, shutil.which("chromium")])} "$@"\n'
    )
    program.chmod(0o755)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(
            executable_path=program, args=_OFFLINE.split(), chromium_sandbox=os.geteuid() != 0
        )
        try:
            yield Browser(chromium, Path(os.environ[TOOLS], "axe.min.js").read_text())
        finally:
            chromium.close()
