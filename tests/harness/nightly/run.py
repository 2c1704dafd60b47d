"""The command behind `make nightly`: runs the parts that have not passed on this commit.

It works on the repository in the current folder, and takes PART, ONLY, SEED and FULL from the environment.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from harness import sampling
from harness.nightly import progress, records
from harness.nightly.parts import Part, part_of, read_parts
from harness.nightly.progress import Checkout, Report, Result

NARROWING_VARIABLES = ("ONLY", "PYTEST_ADDOPTS")
_WORKERS = 2
_USAGE_ERROR = 2
_INTERRUPTED = 128 + signal.SIGINT


def main() -> int:
    """Run the command, and return its exit code."""
    parser = argparse.ArgumentParser(prog="hack/nightly", description=__doc__)
    parser.add_argument("bin", help="the folder with pytest")
    parser.add_argument("action", nargs="?", choices=("run", "status", "reset"), default="run")
    arguments = parser.parse_args()
    os.environ.pop("PYTHONPATH", None)  # it is for this program, not for the processes that tests start

    if arguments.action == "reset":
        records.forget_results()
    run = NightlyRun(arguments.bin, read_parts(Path()))
    if arguments.action != "run":
        run.print_table(run.parts)
        return 0
    try:
        seed = read_seed()
        chosen = run.choose_parts()
    except ValueError as error:
        sys.stderr.write(f"== {error}\n")
        return _USAGE_ERROR
    say(f"== SEED={seed}")
    os.environ[sampling.SEED_VARIABLE] = str(seed)
    return run.run_parts(chosen)


def read_seed() -> int:
    """Return the seed that chooses among rotating tests: SEED, or else the number of the day. Raises ValueError."""
    given = os.environ.get("SEED") or str(datetime.now(UTC).toordinal())
    if not given.isdecimal():
        raise ValueError(f"SEED={given}: expected a whole number")
    return int(given)


class NightlyRun:
    """One call of the command. It starts from the results of earlier runs on this commit, if they count."""

    def __init__(self, bin_folder: str, parts: Sequence[Part]) -> None:
        self.parts = parts
        self._bin = bin_folder
        self._checkout = read_checkout()
        # A pass without the full sizes does not count for a run with them.
        self._record_name = f"{self._checkout.commit}-full" if sampling.IS_FULL else self._checkout.commit
        self._narrowed_by = [name for name in NARROWING_VARIABLES if os.environ.get(name)]
        self._why_not_recorded = progress.why_not_recorded(self._checkout, self._narrowed_by)
        self._results = {} if self._why_not_recorded else records.read_results(self._record_name)
        self._interrupted = False

    def choose_parts(self) -> list[Part]:
        """Return the parts to run. Raises ValueError if PART or ONLY names nothing."""
        names = os.environ.get("PART", "").replace(",", " ").split()
        chosen = progress.choose_parts(self.parts, names, self._results)
        if not os.environ.get("ONLY"):
            return chosen
        owners = [part_of(test, self.parts) for test in self._collect(os.environ["ONLY"])]
        with_subject = [part for part in chosen if part in owners]
        if not with_subject:
            raise ValueError(self._describe_subjects(names))
        return with_subject

    def run_parts(self, chosen: Sequence[Part]) -> int:
        """Run these parts, also after one has failed, and return the exit code."""
        # Ctrl-C reaches the tests too, which need time to remove their clusters and processes.
        signal.signal(signal.SIGINT, self._note_interrupt)
        if self._why_not_recorded:
            self._print_total()
        last_seconds = records.read_durations()
        for number, part in enumerate(chosen, 1):
            last_duration = progress.format_duration(last_seconds.get(part.name))
            say(f"== part {number} of {len(chosen)}: {part.name}; last duration: {last_duration}")
            result = self._run_and_record(part)
            say(f"== {part.name}: {result.state} after {progress.format_duration(result.seconds)}")
            if self._interrupted:
                break

        self.print_table(chosen if self._why_not_recorded else self.parts)
        if self._interrupted:
            return _INTERRUPTED
        results = [self._results[part.name] for part in chosen]
        return 0 if progress.is_success(results, narrowed=bool(self._narrowed_by)) else 1

    def print_table(self, parts: Sequence[Part]) -> None:
        """Print the state of these parts, and how much of the suite has passed on the commit."""
        say(progress.format_table(parts, self._results, records.read_durations()))
        self._print_total()

    def _print_total(self) -> None:
        if self._why_not_recorded:
            say(f"== passes are neither recorded nor reused: {self._why_not_recorded}")
        else:
            say(f"== {progress.format_total(self.parts, self._results, self._checkout.commit)}")

    def _run_and_record(self, part: Part) -> Result:
        # Written first, so that a run that is killed leaves no earlier pass of this part standing.
        self._record(part, Result(progress.INTERRUPTED))
        began = time.monotonic()
        exit_code, reports = self._run_tests(part)
        result = progress.judge(exit_code, reports, time.monotonic() - began, interrupted=self._interrupted)
        self._record(part, result)
        if result.state in (progress.PASSED, progress.FAILED) and not (self._narrowed_by or sampling.IS_FULL):
            records.write_durations(part.name, result.seconds, progress.seconds_by_test(reports))
        return result

    def _record(self, part: Part, result: Result) -> None:
        """Keep a result for the table, and for later runs unless the tree has changed since this run began."""
        self._results[part.name] = result
        if not self._why_not_recorded:
            self._why_not_recorded = progress.describe_change(self._checkout, read_checkout())
        if not self._why_not_recorded:
            records.write_result(self._record_name, part.name, result)

    def _run_tests(self, part: Part) -> tuple[int, list[Report]]:
        with tempfile.NamedTemporaryFile("r", prefix="nightly-", suffix=".jsonl") as reports:
            options = ["-p", "harness.nightly.plugin", f"--part={part.name}", f"--part-reports={reports.name}"]
            if part.dist:
                options += ["-n", str(_WORKERS), "--dist", part.dist]
            exit_code = subprocess.call(["hack/nightly-part", self._bin, part.kind, *options])
            return exit_code, [Report(**json.loads(line)) for line in reports]

    def _note_interrupt(self, *_: object) -> None:
        self._interrupted = True

    def _collect(self, subjects: str, markers: str = "nightly or hypothesis") -> list[str]:
        """Return the IDs of the tests of these subjects. Raises ValueError if a file cannot be collected."""
        command = [f"{self._bin}/pytest", "-m", markers, "--collect-only", "--verbosity=-1", "tests"]
        done = subprocess.run(command, env=os.environ | {"ONLY": subjects}, capture_output=True, text=True, check=False)
        if done.returncode not in (0, progress.NO_TESTS_SELECTED):
            raise ValueError(f"cannot collect the tests:\n{done.stdout}{done.stderr}")
        return [line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line]

    def _describe_subjects(self, part_names: Sequence[str]) -> str:
        files = {test.partition(".py::")[0] for test in self._collect("", "nightly")}
        subjects = sorted(file.removeprefix("tests/").replace("test_", "", 1) for file in files)
        where = f" in {', '.join(part_names)}" if part_names else ""
        head = f"ONLY={os.environ['ONLY']}: no nightly test{where} has this subject"
        return "\n  ".join([f"{head}; subjects are properties and the names in:", *subjects])


def read_checkout() -> Checkout:
    """Return the commit of the current folder, and the files that differ from it and that git does not ignore."""
    try:
        commit = _git("rev-parse", "--verify", "HEAD").strip()
        status = _git("--no-optional-locks", "status", "--porcelain", "--untracked-files=normal")
    except OSError, subprocess.CalledProcessError:
        return Checkout("")
    return Checkout(commit, [line[len("XY ") :] for line in status.splitlines()])


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], capture_output=True, text=True, check=True).stdout


def say(text: str) -> None:
    """Print a line at once, so that it keeps its place among the output of the tests."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
