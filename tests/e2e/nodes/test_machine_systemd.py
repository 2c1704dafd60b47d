"""A site under real systemd and cgroups v2, in a virtual machine."""

import re

import pytest

from harness.kubernetes.cluster import busybox
from harness.machine import debian, lone_site, virtual
from harness.machine.host import UID, USER
from harness.machine.lone_site import SAVES_AND_EXITS, LoneSite

pytestmark = pytest.mark.nightly
SETTINGS = {"engine": "Podman", "data": [{"name": "scans", "path": "/srv/scans"}]}
UNIT = ".config/systemd/user/fedjob-site.service"
# The last step of `join --start`, whose other steps need a hub.
START = """from fedjob_site.cli.joining import start_service
from fedjob_site.home import Home, find_default_home
start_service(Home(find_default_home()))"""


@pytest.fixture
def machine(tmp_path):
    if why := virtual.lacking():
        pytest.skip(why)
    made = virtual.VirtualMachine(debian.find(), tmp_path)
    try:
        made.create(lone_site.write_image(tmp_path))
        made.boot()
        yield made
        print(made.run("journalctl", f"_UID={UID}", "--lines=100", root=True, code=None).stdout)  # noqa: T201
    finally:
        made.remove()


@pytest.mark.timeout(2400)
def test_scripts_outlive_a_restart_of_the_service_and_a_shutdown_is_no_end_of_theirs(machine):
    site = LoneSite(machine, 2 * virtual.SECONDS)

    # A new login has a group that was added late, but the account's systemd has not.
    grant = (
        f"groupadd ward && usermod -aG ward {USER} && install -d -m 750 -g ward /srv/scans && echo 61 >/srv/scans/age"
    )
    machine.run("sh", "-c", grant, root=True)
    machine.run("cat", "/srv/scans/age")
    site.create()
    [remedy] = re.findall(r"\(ward\); run `sudo (.*)`", site.apply(code=1, **SETTINGS))
    machine.run(*remedy.split(), root=True)

    # Podman is found only through a variable in the unit, where release 0.4 has put those of the shell.
    machine.run("mv", "/usr/bin/podman", "/opt", root=True)
    earlier = '[Service]\nExecStart=true\nEnvironment="PATH=/opt:/usr/bin"'
    machine.run("sh", "-c", f'mkdir -p $(dirname {UNIT}) && echo "$0" >{UNIT}', earlier)
    assert "warning" not in site.apply(**SETTINGS)
    machine.run("fedjob-site", "load", "busybox.tar", busybox.NAME)
    assert "The service is running" in machine.run("python3", "-c", START).stdout

    site.start("saves", f"cat /data/age /sys/fs/cgroup/memory.max; {SAVES_AND_EXITS}", data="scans", memory="64Mi")
    site.start("fails", SAVES_AND_EXITS.replace("exit 0", "exit 1"))
    machine.run("systemctl", "--user", "restart", "fedjob-site")
    site.expect("saves", "running")
    assert site.read_log("saves").split() == ["61", str(64 << 20), "started"]
    scopes = machine.run("systemctl", "--user", "list-units", "--no-legend", "fedjob-supervisor-*").stdout
    assert len(scopes.splitlines()) == 2

    machine.shut_down()
    machine.boot()
    for name in ("saves", "fails"):
        site.expect(name, "ended: MachineShutdown")
    site.submit("greedy", "exec tail /dev/zero", memory="32Mi")
    site.expect("greedy", "ended: OOMKilled")
