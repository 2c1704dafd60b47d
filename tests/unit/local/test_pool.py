"""The decisions behind `fedjob run --sites`."""

import logging

import pytest

from fedjob.base import cgroups
from fedjob.jobfile import JobFileError, loads, parse_override
from fedjob.local import machine, python_command
from fedjob.local.memory_need import MemoryNeed
from fedjob.local.pool.repeats import Repeats
from fedjob.local.pool.turns import Turns

MIB = 1 << 20
JOB = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: job}
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, train.py]}
"""


def sites_of(listed, count, *overrides):
    return loads(JOB + listed, overrides=[parse_override(each) for each in overrides], sites=count).spec.sites


def test_generated_sites_get_what_the_listed_ones_share():
    sites = sites_of("  sites: [{name: a, data: cohort, args: []}, {name: b, data: cohort}]", 12)
    assert [site.name for site in sites][::11] == ["site-001", "site-012"]
    assert {site.data for site in sites} == {"cohort"}


def test_a_job_needs_no_sites_and_is_validated_with_the_generated_ones():
    assert len(sites_of("", 256)) == 256
    assert len(sites_of("  sites: [{name: a}]", 20, "workflow.clientsPerRound=10")) == 20


def test_sites_that_differ_stand_only_for_themselves():
    listed = "  sites: [{name: a, args: ['0']}, {name: b, args: ['1']}]"
    assert [site.name for site in sites_of(listed, 2)] == ["a", "b"]
    with pytest.raises(JobFileError, match=r"--sites: spec.sites: the listed sites differ in args.*use --sites 2"):
        sites_of(listed, 4)


@pytest.mark.parametrize("count", [0, -1, 257, 2.5, "3", True])
def test_a_wrong_number_of_sites_is_refused(count):
    with pytest.raises(JobFileError, match="expected an integer from 1 to 256"):
        sites_of("", count)


def test_turns_go_to_starts_first_and_then_in_the_order_of_asking():
    turns = Turns(2)
    turns.ask("a")
    turns.ask("b")
    assert turns.grant() == []
    turns.ask("c", to_start=True)
    turns.admit_tasks()
    assert turns.grant() == [("c", True), ("a", False)]
    turns.ask("a")
    assert turns.grant() == [("b", False)]
    turns.leave("c")
    assert turns.grant() == [("a", False)]


def test_a_late_message_of_a_dead_process_does_not_cancel_its_restart():
    turns = Turns(1)
    turns.ask("a", to_start=True)
    turns.leave("a")
    assert turns.grant() == [("a", True)]


def test_memory_is_refused_if_certain_to_lack_and_warned_of_if_likely():
    fits = MemoryNeed(100, 2, 30 * MIB, MIB, 4000 * MIB)
    assert (fits.refusal, fits.warning) == ("", "")
    trained = MemoryNeed(100, 2, 30 * MIB, 20 * MIB, 4000 * MIB)
    assert not trained.refusal
    assert "--sites 45 would fit; with --debug" in trained.warning
    refusal = MemoryNeed(100, 2, 30 * MIB, 0, 1800 * MIB).refusal
    assert "use --sites 62 or fewer" in refusal
    assert "with --debug" in refusal


@pytest.mark.parametrize(
    "files",
    [
        {"cpu.max": "50000 100000", "memory.max": "9000", "memory.current": "5000"},
        {
            "cpu.cfs_quota_us": "50000",
            "cpu.cfs_period_us": "100000",
            "memory.limit_in_bytes": "9000",
            "memory.usage_in_bytes": "5000",
        },
    ],
    ids=["v2", "v1"],
)
def test_the_limits_of_a_container_count(tmp_path, monkeypatch, files):
    stat = "anon 7\nactive_file 100\ninactive_file 200\ntotal_active_file 100\ntotal_inactive_file 200\n"
    for name, text in {**files, "memory.stat": stat}.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(cgroups, "find_folders", lambda _: [tmp_path / "missing", tmp_path])
    assert (cgroups.cores(), machine.available_bytes()) == (1, 4300)


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["train.py", "-m", "x"], python_command.Script("train.py", False, ("-m", "x"))),
        (["-u", "-m", "a.b", "1"], python_command.Script("a.b", True, ("1",))),
        (["-O", "train.py"], None),
        (["-c", "pass"], None),
        (["folder"], None),
        ([], None),
    ],
)
def test_only_plain_python_commands_are_forked(words, expected):
    assert python_command.parse(words) == expected


def test_the_same_end_of_many_sites_is_shown_a_few_times():
    repeats = Repeats()
    records = [logging.makeLogRecord({"msg": "%s ended", "args": (n,), "created": 100 + n / 2}) for n in range(62)]
    shown = [record.getMessage()[:10] for record in records if repeats.filter(record)]
    assert shown == ["0 ended", "1 ended", "2 ended", "more sites", "61 ended"]
