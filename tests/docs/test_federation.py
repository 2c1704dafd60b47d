"""The page "A first federation" stays short, and its policy admits its jobs. A node test runs its commands."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from fedjob import __version__
from fedjob.cli.commands import app
from fedjob_site.cli import first_settings
from harness.kubernetes import pages
from harness.machine.first_federation import PAGE, list_commands
from harness.sources import ROOT

REJECTED, NEEDS_APPROVAL = 1, 3
IMAGE = f"localhost/fedjob-runtime@sha256:{64 * 'a'}"


def test_the_page_has_at_most_twelve_simple_commands() -> None:
    commands = [command for _, command in list_commands()]

    assert commands == "".join(pages.blocks(PAGE)).replace("\\\n", "").splitlines()
    assert len(commands) <= 12
    assert not [command for command in commands if re.search(r"[;&|`(]|<<", command)]
    assert set(re.findall(r"fedjob-([\d.]+)-py3", pages.read(PAGE))) == {__version__}


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("trainer.env.LR=0.5", NEEDS_APPROVAL),
        ("workflow.type=Alone", NEEDS_APPROVAL),
        ("trainer.image=registry.example/other:1", REJECTED),
    ],
)
def test_the_policy_of_join_asks_a_person_and_allows_one_image(change: str, expected: int, tmp_path: Path) -> None:
    policy = tmp_path / "site.yaml"
    policy.write_text(first_settings.describe(["cohort=~/cohort"], "localhost/fedjob-runtime:1"))
    options = ["--policy", str(policy), "--default-image", IMAGE, "--set", change]

    done = CliRunner().invoke(app, ["policy", "check", str(ROOT / "examples/first-study/job.yaml"), *options])

    assert done.exit_code == expected, done.output
