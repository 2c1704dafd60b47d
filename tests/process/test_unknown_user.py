"""The command line under a user ID that has neither a name nor a home, as in a container."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

STRANGER = ("unshare", "--map-user=1000680000", "--map-group=1000680000")

pytestmark = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs root on Linux")


def test_a_command_for_a_cluster_gets_as_far_as_the_kubeconfig():
    command = [*STRANGER, sys.executable, "-m", "fedjob.cli.main", "status", "digits", "--kubeconfig", "~/missing"]
    done = subprocess.run(command, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, check=False)
    [error] = done.stderr.splitlines()
    assert "~/missing" in error
