"""What a local run takes a site's share of the machine to be."""

import os

import psutil

from fedjob.local import machine, mode


def test_threads_follow_the_cores_that_the_run_may_use():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    try:
        assert mode.share_cores(sites=1) == {"OMP_NUM_THREADS": "1"}
    finally:
        os.sched_setaffinity(0, allowed)


def test_memory_counts_where_the_system_denies_its_details(monkeypatch):
    def deny(process):
        raise psutil.AccessDenied(process.pid)

    monkeypatch.setattr(psutil.Process, "memory_full_info", deny)
    held = b"x" * 20_000_000
    assert machine.private_bytes(os.getpid()) > len(held)
