"""`hack/packages` with the real apt and dpkg, confined to a folder that has its own repository, locks and database."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "hack" / "packages"
CONTROL = "Package: etcd-server\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: empty\n"
PROGRAMS = ("apt-get", "cat", "date", "id", "mktemp", "rm", "sed", "sleep")  # without etcd, so that it is missing
LOCKS = ("var/lib/apt/lists/lock", "var/lib/dpkg/lock-frontend", "var/cache/apt/archives/lock")

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("apt-get"), reason="needs root and apt-get"),
]


@pytest.fixture
def root(tmp_path):
    """An empty system whose repository has the package etcd-server."""
    for folder in ("bin", "etc/apt", "package/DEBIAN", "repository", "var/log/apt", *(Path(x).parent for x in LOCKS)):
        (tmp_path / folder).mkdir(parents=True)
    for program in PROGRAMS:
        (tmp_path / "bin" / program).symlink_to(shutil.which(program))
    (tmp_path / "package/DEBIAN").chmod(0o755)
    (tmp_path / "package/DEBIAN/control").write_text(CONTROL)
    archive = tmp_path / "repository/etcd.deb"
    subprocess.run(["dpkg-deb", "--build", tmp_path / "package", archive], check=True, capture_output=True)
    content = archive.read_bytes()
    entry = f"Filename: etcd.deb\nSize: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n"
    archive.with_name("Packages").write_text(CONTROL + entry)
    (tmp_path / "etc/apt/sources.list").write_text(f"deb [trusted=yes] file:{archive.parent} ./\n")
    (tmp_path / "var/lib/dpkg/status").touch()
    (tmp_path / "apt.conf").write_text(
        f'Dir "{tmp_path}"; Dir::State::status "{tmp_path}/var/lib/dpkg/status"; APT::Sandbox::User "root";\n'
        f'DPkg::Options {{ "--root={tmp_path}"; "--log=/dev/null"; }};\n'
    )
    return tmp_path


def start(root, **variables):
    environment = {"PATH": str(root / "bin"), "APT_CONFIG": str(root / "apt.conf"), **variables}
    return subprocess.Popen([SCRIPT, "plane"], env=environment, stderr=subprocess.PIPE, text=True)


def hold(path):
    file = path.open("w")
    fcntl.lockf(file, fcntl.LOCK_EX)
    return file


def test_an_installation_waits_for_each_lock_and_names_it(root):
    held = [hold(root / lock) for lock in LOCKS]
    with start(root) as script:
        for file in held:
            with file:
                assert file.name in next(line for line in script.stderr if "waiting" in line)
        rest = script.stderr.read()
    assert script.returncode == 0, rest
    assert "install ok installed" in (root / "var/lib/dpkg/status").read_text()


def test_a_lock_that_outlasts_the_timeout_is_an_error(root):
    with hold(root / LOCKS[1]), start(root, LOCK_SECONDS="0") as script:
        assert f"held by process {os.getpid()}" in script.stderr.read()
    assert script.returncode == 1


def test_another_error_is_not_retried(root):
    (root / "repository/Packages").write_text("")
    with start(root) as script:
        said = script.stderr.read()
    assert script.returncode == 1
    assert "Unable to locate package etcd-server" in said
    assert "waiting" not in said
