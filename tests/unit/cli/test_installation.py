"""Where fedjob cannot run, it says why in one line."""

import subprocess
import sys

import pytest

WINDOWS = "import signal; del signal.SIGHUP; sys.modules.update(fcntl=None, resource=None); sys.platform = 'win32'"


def run(before, code):
    # Modules of the standard library that would look for Windows' own extensions are imported first.
    script = f"import asyncio, shutil, subprocess, sys, sysconfig, uuid; sysconfig.get_paths(); {before}; {code}"
    return subprocess.run([sys.executable, "-c", script, "--version"], capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("before", "remedy"), [(WINDOWS, "WSL"), ("sys.modules['typer'] = None", "pip install fedjob")]
)
def test_the_command_names_the_remedy(before, remedy):
    done = run(before, "from fedjob.cli.main import main; main()")
    [line] = done.stderr.splitlines()
    assert done.returncode == 2
    assert remedy in line


@pytest.mark.integration
def test_without_pyarrow_readers_of_tables_name_the_extra():
    hide = "sys.modules['pyarrow'] = None"
    last = run(hide, "import fedjob; fedjob.read_table('a.csv')").stderr.splitlines()[-1]
    assert "read_table() needs the package pyarrow; install fedjob[tables]" in last

    done = run(hide, "sys.argv[1:] = ['data', 'schema', 'a.csv']; from fedjob.cli.main import main; main()")
    [line] = done.stderr.splitlines()
    assert done.returncode == 2
    assert "needs the package pyarrow; install fedjob[tables]" in line


def test_on_windows_run_raises_an_error_that_names_wsl():
    last = run(WINDOWS, "import fedjob; fedjob.run('job.yaml')").stderr.splitlines()[-1]
    assert last.startswith("fedjob.errors.ConfigError")
    assert "WSL" in last
