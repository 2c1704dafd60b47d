"""Reports in a real browser: every chart is drawn, and the console stays empty."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

import fedjob
from fedjob.results.report.page import build
from fedjob.telemetry.records import HISTORY_FILE, RoundRecord, SiteRound, append
from harness.reports import Page, write_job, write_run

pytestmark = pytest.mark.nightly

NAME = "<img src=x onerror=console.log(1)>"
OFFLINE = "--disable-quic --no-first-run --disable-background-networking --disable-component-update --disable-sync"


def run(folder: Path, sites: int) -> Path:
    write_run(folder, sites=sites, rounds=5, metrics=(NAME,), evaluate=False, steps=3)
    final = {NAME: 0.9, f"own {NAME}": 0.7, "--blue": 0.1}
    parts = {f"hospital-{name}": SiteRound(1, final) for name in ("ab" if sites < 9 else range(10, sites))}
    append(folder / HISTORY_FILE, RoundRecord(5, "Evaluate", sites=parts, metrics=final))
    return write_job(folder, {"rounds": 5}, {"NOTE": f"{NAME} {sites}"})


@pytest.mark.parametrize("sites", [(3,), (100,), (3, 100)], ids=["few sites", "many sites", "comparison"])
def test_every_chart_is_drawn_without_a_message_in_the_console(sites: tuple[int, ...], tmp_path: Path) -> None:
    if (browser := shutil.which("chromium")) is None:
        pytest.skip("needs chromium on PATH")
    runs = [run(tmp_path / f"{NAME} {count}", count) for count in sites]
    file = fedjob.compare(runs).save(tmp_path / "page.html") if len(runs) > 1 else build(runs[0])
    options = ["--headless", "--disable-gpu", *OFFLINE.split(), f"--user-data-dir={tmp_path / 'profile'}"]
    options += ["--no-sandbox"] * (os.geteuid() == 0)  # it does not start as root otherwise
    command = [browser, *options, "--enable-logging=stderr", "--dump-dom", file.as_uri()]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert [line for line in done.stderr.splitlines() if ":CONSOLE" in line] == []
    elements = Page(done.stdout).elements
    drawn = [tag for tag, attributes in elements if attributes.get("class") == "cartesianlayer"]
    assert len(drawn) == len(Page(file.read_text()).figures) > 0
    assert "img" not in {tag for tag, _ in elements}
