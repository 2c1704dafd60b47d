"""A site without the state of its last result fails the job, and one with it never does."""

from __future__ import annotations

import errno
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

import fedjob
from fedjob import JobFailed
from fedjob.api import Acceptance, Exchange, endings
from fedjob.client.outbound import kept_state, state_record, withheld
from fedjob.client.outbound.state_record import Entry
from fedjob.testing import Crash, Faults, run
from fedjob.transport.wire import wire_pb2 as wire
from harness.quadratics import START, at_least, sites, workflow

INT8 = Exchange(params="Int8Diff")
NEEDS = {
    "SCAFFOLD": ("SCAFFOLD", Exchange(), (), withheld.LOST_WORKFLOW_STATE),
    "FedDyn": ("FedDyn", Exchange(), (), withheld.LOST_WORKFLOW_STATE),
    "Int8Diff": ("FedAvg", INT8, (), withheld.LOST_RESIDUAL),
    "keep": ("FedAvg", Exchange(), range(9), withheld.LOST_KEEP),
    "keep in Swarm": ("Swarm", Exchange(), range(9), withheld.LOST_KEEP),
    "keep in FedBuff": ("FedBuff", Exchange(), range(9), withheld.LOST_KEEP),
    "Int8Diff in FedBuff": ("FedBuff", INT8, (), withheld.LOST_RESIDUAL),
    "keep in some rounds": ("FedAvg", Exchange(), (0, 1, 4), withheld.LOST_KEEP),
}


def scripts(keeps_in=(), before_round=lambda *_: None):
    """Return two sites whose models depend on what they keep. before_round: gets the round and the folder of s0."""

    def script(name, site):
        def main():
            fedjob.init()
            while received := fedjob.receive():
                number = received.current_round
                count = received.keep["count"] if received.keep else 0
                site.steps = 2 + count
                fedjob.send(replace(site(received), keep={"count": count + 1} if number in keeps_in else None))
                if name == "s0":
                    before_round(number + 1, fedjob.client.joined().config.work)

        return fedjob.testing.Script(main)

    return {name: script(name, site) for name, site in sites(2).items()}


def job(name):
    return at_least(2, workflow(name, 5)) if name == "FedBuff" else workflow(name, 5)


def delete_states(number, work):
    for path in [*work.rglob("keep-*"), work / state_record.FILE] if number == 3 else ():
        path.unlink(missing_ok=True)


def restore_backup(number, work):
    backup = work.with_name("backup")
    if number == 1:
        shutil.copytree(work, backup)
    if number == 3:
        delete_states(number, work)
        shutil.copytree(backup, work, dirs_exist_ok=True)


def damage_newest_state(number, work):
    if number == 3 and (saved := list(work.rglob("keep-*"))):
        newest = max(saved, key=lambda path: path.name)
        data = newest.read_bytes()
        newest.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))


@pytest.mark.parametrize("accident", [delete_states, restore_backup, damage_newest_state])
@pytest.mark.parametrize("need", NEEDS)
def test_the_failure_names_the_site_the_state_and_the_ways_on(need, accident):
    name, exchange, keeps_in, what = NEEDS[need]
    with pytest.raises(JobFailed) as failure:
        run(job(name), START, scripts(keeps_in, accident), exchange=exchange)
    assert failure.value.reason == "SiteStateLost"
    assert failure.value.message.startswith(f"s0: {what}")
    assert "Restore the site's state directory" in failure.value.message
    assert failure.value.message.endswith("accept: [{reason: SiteStateLost, site: s0}]")


@pytest.mark.parametrize("need", NEEDS)
def test_a_job_may_accept_the_loss_at_one_site(need):
    name, exchange, keeps_in, _ = NEEDS[need]

    def accepting(site):
        accept = [Acceptance(reason="SiteStateLost", site=site)]
        return run(job(name), START, scripts(keeps_in, delete_states), exchange=exchange, accept=accept)

    assert accepting("s0").rounds == 5
    with pytest.raises(JobFailed, match="SiteStateLost"):
        accepting("s1")


@pytest.mark.integration
@pytest.mark.parametrize("need", NEEDS)
def test_crashes_with_an_intact_directory_change_nothing(need, crash_points):
    name, exchange, keeps_in, _ = NEEDS[need]
    calm = run(job(name), START, scripts(keeps_in), exchange=exchange)
    for step in crash_points(range(calm.calls)):
        faults = Faults(kill_before=frozenset({step + 3}), crashes={step: Crash("s0")})
        result = run(job(name), START, scripts(keeps_in), exchange=exchange, faults=faults)
        assert not result.warnings, step
        assert name == "FedBuff" or result.file == calm.file, step  # FedBuff depends on the order of arrival


@pytest.mark.parametrize("need", ["SCAFFOLD", "Int8Diff", "keep", "keep in some rounds"])
@pytest.mark.parametrize("absent", [{0, 1}, {1, 3}], ids=["late", "between"])
def test_a_site_that_misses_rounds_has_lost_nothing(need, absent):
    name, exchange, keeps_in, _ = NEEDS[need]
    faults = Faults(silent={"s0": frozenset(absent)})
    result = run(at_least(1, job(name)), START, scripts(keeps_in), exchange=exchange, faults=faults)
    assert (result.rounds, result.warnings) == (5, ())


def test_a_running_script_misses_a_state_that_it_kept_only_once():
    with pytest.raises(JobFailed, match=r"^SiteStateLost: s0: .* its script kept"):
        run(job("FedAvg"), START, scripts((0,), delete_states))


def test_a_script_may_begin_to_keep_state_late():
    assert not run(job("FedAvg"), START, scripts(keeps_in=(3,))).warnings


def test_a_script_without_state_does_not_need_the_directory():
    def block(number, work):
        if number == 2:
            shutil.rmtree(work)
            work.touch()

    result = run(job("FedAvg"), START, scripts((), block))
    assert (result.file, result.warnings) == (run(job("FedAvg"), START, scripts()).file, ())


def test_a_directory_without_a_record_is_trusted_if_it_has_a_state():
    task = wire.Task(counted=5, rounds=5)
    assert state_record.expect_kept([], 2, task, is_asynchronous=False) == 2
    assert state_record.expect_kept([], 0, task, is_asynchronous=False) is None
    assert state_record.expect_kept([Entry(2, 1, 2)], 2, task, is_asynchronous=False) == 5


@pytest.mark.parametrize("text", ["", "[[1, 0]]", '{"a": 1}', "[[1e999, 0, 0]]", '[["x", 0, null]]'])
def test_a_damaged_record_is_empty(tmp_path, text):
    (tmp_path / state_record.FILE).write_text(text)
    assert state_record.read(tmp_path) == []


def test_a_full_disk_has_a_cause_that_a_site_may_report():
    with pytest.raises(OSError, match="No space left") as failure, kept_state.explain_errors():
        Path("/dev/full").write_bytes(b"state")
    assert failure.value.errno == errno.ENOSPC
    assert endings.find_known_cause(str(failure.value)) == endings.STATE_UNWRITABLE


def test_only_the_fixed_sentence_of_a_defect_leaves_a_site_that_withholds_texts():
    assert withheld.defect_text(f"{withheld.LOST_KEEP}; /state lacks it") == withheld.LOST_KEEP
    assert withheld.defect_text(f"a secret; {withheld.LOST_KEEP}") == ""
