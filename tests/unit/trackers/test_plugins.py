"""Tracker plugins as packages really register them: broken, twice, or beside each other."""

import sys

import pytest

from fedjob.errors import ConfigError
from fedjob.results.trackers.entry_points import open_plugin
from fedjob.results.trackers.follower import Follower
from fedjob.results.trackers.plugin import Settings
from fedjob.results.trackers.source import RunFolder
from fedjob.results.trackers.target import Target
from fedjob.sidecar.config import Destination, environment
from harness.reports import write_run

SETTINGS = Settings("here", "digits", "key")
MODULE = """
import fedjob.results.trackers.target
from fedjob.results.trackers.plugin import Tracker
class Good(Tracker):
    write = None
    def mark(self, run, stream): return {'wrong': None}[self.settings.address]
"""
ENTRIES = {
    "first": "good = acme_tracker:Good\nbroken = acme_absent:X\nother = json:loads\ntwice = acme_tracker:Good",
    "second": "good = acme_tracker:Good\ntwice = json:loads",
}


@pytest.fixture(autouse=True)
def _installed(tmp_path, monkeypatch):
    (tmp_path / "acme_tracker.py").write_text(MODULE)
    for name, entries in ENTRIES.items():
        folder = tmp_path / f"{name}-1.dist-info"
        folder.mkdir()
        (folder / "METADATA").write_text(f"Name: {name}\nVersion: 1\n")
        (folder / "entry_points.txt").write_text(f"[fedjob.trackers]\n{entries}\n")
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop("acme_tracker", None)


def test_a_plugin_loads_beside_broken_ones():
    assert open_plugin("good", SETTINGS).where == "here"


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("broken", "cannot import acme_absent:X: ModuleNotFoundError"),
        ("other", "json:loads is not a subclass"),
        ("twice", "several packages provide"),
        ("absent", "found: broken, good, other, twice"),
    ],
)
def test_an_unusable_plugin_is_named(name, message):
    with pytest.raises(ConfigError, match=message):
        open_plugin(name, SETTINGS)


def test_a_plugin_gets_the_hubs_address_and_its_errors_hide_the_token(tmp_path, monkeypatch):
    (tmp_path / "plugin-secret").mkdir()
    (tmp_path / "plugin-secret" / "token").write_text("s3cret\n")
    variables, _ = environment(Destination("good", "digits", "d", "https://t.example", str(tmp_path / "plugin"), "s"))
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert (Target("good").uri, Target("good").shown("bad s3cret")) == ("https://t.example", "bad ***")


@pytest.mark.parametrize(
    ("address", "error"), [("x", "acme_tracker.py:6: KeyError: 'x'"), ("wrong", "mark() returned None")]
)
def test_a_plugins_mistake_is_located(address, error, tmp_path):
    follower = Follower(RunFolder(write_run(tmp_path / "run", rounds=1, steps=1)), Target("good", address))
    follower.run()
    assert follower.progress.error.startswith(error)
