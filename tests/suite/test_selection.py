"""Each case of a sweep runs in exactly one tier, and no option of a tier loses a test silently."""

import os
import shutil
import subprocess
import sys

import pytest

from harness import sampling
from harness.sampling import choose
from harness.tiers import ROOT, SECURITY_PAGES

SWEEP = """
import pytest

@pytest.mark.{marker}
@pytest.mark.security
@pytest.mark.parametrize("case", range(5))
def test_it(case): ...
"""


@pytest.fixture
def collect(tmp_path):
    """Return a function that writes files into a small repository, and collects its tests with some options."""
    (tmp_path / "tests/harness").mkdir(parents=True)
    for name in ("sampling.py", "selection.py", "tiers.py"):
        shutil.copy(ROOT / "tests/harness" / name, tmp_path / "tests/harness")
    for page in SECURITY_PAGES:
        (tmp_path / page).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / page).touch()
    (tmp_path / "pytest.ini").write_text("[pytest]\npythonpath = tests\naddopts = -p harness.selection\n")

    def run(files, *options, code=0):
        for name, text in files.items():
            (tmp_path / "tests" / name).write_text(text)
        command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "--disable-warnings", *options]
        environment = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr if code else {line for line in done.stdout.splitlines() if "::" in line}

    return run


@pytest.mark.parametrize("count", [1, 3, 7, 9])
def test_consecutive_seeds_choose_every_case(count):
    cases = set("abcdefg")
    nights = [choose(cases, count, seed) for seed in range(1000, 1000 - len(cases) // -count)]
    assert {len(night) for night in nights} == {min(count, len(cases))}
    assert set().union(*nights) == cases


@pytest.mark.parametrize(("count", "nights"), [(0, 1), (16, 1), (17, 2), (100, 7)])
def test_consecutive_nights_crash_at_every_step_once(monkeypatch, count, nights):
    monkeypatch.setattr(sampling, "IS_NIGHTLY", True)
    monkeypatch.setattr(sampling, "IS_FULL", False)
    crashed = []
    for seed in range(1000, 1000 + nights):
        monkeypatch.setattr(sampling, "SEED", seed)
        crashed += sampling.rotate_steps(range(count))
    assert sorted(crashed) == list(range(count))


@pytest.mark.integration
def test_the_nightly_suite_has_the_cases_that_a_sample_leaves_out(collect):
    files = {"test_sweep.py": SWEEP.format(marker="sample(count=2)")}
    in_ci, nightly = collect(files, "--tier=quick"), collect(files, "-m", "nightly")
    assert (len(in_ci), len(nightly), len(in_ci | nightly)) == (2, 3, 5)
    assert collect(files, "-m", "nightly", min(nightly)) == {min(nightly)}, "a case keeps its tier when named alone"


@pytest.mark.integration
@pytest.mark.parametrize("marker", ["nightly", "gpu"])
def test_a_security_test_needs_a_case_in_ci(collect, marker):
    assert "test_it is a security test" in collect({"test_guard.py": SWEEP.format(marker=marker)}, code=2)


@pytest.mark.integration
@pytest.mark.parametrize(("base", "cited"), [("unittest.TestCase", "TestGuard::test_it"), ("object", "TestGuard")])
def test_a_cited_method_needs_a_case_in_ci(collect, tmp_path, base, cited):
    (tmp_path / SECURITY_PAGES[0]).write_text(f"`tests/test_guard.py::{cited}`")
    text = f"import pytest, unittest\n@pytest.mark.nightly\nclass TestGuard({base}):\n    def test_it(self): ..."
    assert "test_it is a security test" in collect({"test_guard.py": text}, code=2)


@pytest.mark.integration
def test_a_tier_imports_only_its_files_and_a_marker_from_elsewhere_is_an_error(collect):
    files = {"test_slow.py": SWEEP.format(marker="integration"), "test_quick.py": "raise ImportError"}
    assert len(collect(files, "--tier=integration")) == 5
    files = {
        "harness/marks.py": "import pytest\nslow = pytest.mark.integration",
        "test_quick.py": "from harness.marks import slow\n@slow\ndef test_it(): ...",
    }
    assert "--tier integration would miss tests/test_quick.py::test_it" in collect(files, "--tier=quick", code=2)
