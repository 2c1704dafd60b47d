"""What Slurm's answers mean for a task."""

import pytest

from fedjob_site.slurm import commands, endings


@pytest.mark.parametrize(
    ("state", "exit_code", "is_interruption"),
    [
        ("PREEMPTED", 1, True),
        ("PREEMPTED", 0, True),
        ("NODE_FAIL", None, True),
        ("BOOT_FAIL", None, True),
        ("CANCELLED", 143, True),
        ("FAILED", None, True),
        ("", None, True),
        ("FAILED", 1, False),
        ("", 1, False),
        ("TIMEOUT", None, False),
        ("OUT_OF_MEMORY", 137, False),
    ],
)
def test_only_an_end_that_the_script_has_not_caused_is_an_interruption(state, exit_code, is_interruption):
    assert endings.judge(state, exit_code, 61).is_interruption == is_interruption


def test_an_exit_code_gets_time_to_appear_on_a_network_file_system():
    assert endings.judge("COMPLETED", None, 5) is None


@pytest.mark.parametrize(
    ("reason", "shown"),
    [
        ("None", ""),
        ("ReqNodeNotAvail, Reserved for maintenance", "ReqNodeNotAvail, Reserved for maintenance"),
        ("ReqNodeNotAvail, UnavailableNodes:alpha,gpu[01-04]", "ReqNodeNotAvail"),
    ],
)
def test_the_hub_learns_why_a_batch_job_waits_but_no_name_of_a_node(reason, shown):
    assert commands.QueueEntry("PENDING", reason).public_reason == shown


def test_the_last_option_names_the_cluster():
    assert commands.find_clusters(["--cluster=a", "--clusters=b,c", "--cluster-constraint=d"]) == "b,c"
