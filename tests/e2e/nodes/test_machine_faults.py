"""Which ends of a container count as faults of the site, on real engines and without a hub."""

import os
import signal

import pytest

from fedjob_site.launcher.pod_spec import GPU
from harness.kubernetes.cluster import busybox
from harness.machine import daemons, debian, host, lone_site
from harness.machine.lone_site import LoneSite
from harness.machine.site import SERVICE, SUPERVISOR
from harness.patience import wait_until

CURRENT = "Podman on Debian 13"
nightly = pytest.mark.nightly


@pytest.fixture
def site(request):
    """A running site with one GPU and the datasets `scans` and `other`."""
    engine, _, variant = request.param.partition(" ")
    system = debian.find() if "Debian" in variant else None
    if why := host.lacking(engine) or (debian.MISSING if "Debian" in variant and not system else ""):
        pytest.skip(why)
    with host.running(f"faults-{os.getpid()}", ("unshare", "--net"), system) as machine:
        if variant == "from conda-forge":
            machine.programs += filter(None, [os.environ.get(host.PODMAN)])
        machine.run("busybox", "ip", "link", "set", "lo", "up", root=True)
        daemons.start(machine, engine)
        daemons.announce_gpus(machine)
        data = [{"name": name, "path": str(machine.write(f"{name}/age", "61").parent)} for name in ("scans", "other")]
        made = LoneSite(machine)
        made.create()
        made.apply(engine=engine, data=data, gpus=[0] if engine == "Podman" else [])
        machine.run("fedjob-site", "load", lone_site.write_image(machine.folder), busybox.NAME)
        machine.start("fedjob-site", "run", log="service")
        wait_until(lambda: "the engine works" in machine.read_log("service"), pause=0.1)
        yield made
        print(machine.read_log("service"))  # noqa: T201 - shown after a failure


def on(*engines):
    cases = [pytest.param(engine, marks=() if engine == CURRENT else nightly) for engine in engines]
    return pytest.mark.parametrize("site", cases, indirect=True)


def send(site, process, number):
    [pid] = site.host.find_processes(process)
    os.kill(pid, number)


@pytest.mark.nightly
@on(CURRENT, "Podman", "Podman from conda-forge", "Docker")
def test_a_container_that_an_administrator_ends_has_neither_finished_nor_crashed(site):
    program = "docker" if site.host.read_log("docker") else "podman"
    commands = [["kill"], ["rm", "--force"]]
    if "version 4.3." not in site.host.run(program, "--version").stdout:  # which may not record a quick stop
        commands.append(["stop"])
    for command in commands:
        site.start(command[0])
        site.host.run(program, *command, site.host.run(program, "ps", "--quiet").stdout.strip())
        site.expect(command[0], "ended: ContainerStopped")
    site.submit("crash", "exit 125")  # which is also the engine's code for its own errors
    site.expect("crash", "ended: 125")


@nightly
@on(CURRENT, "Podman", "Docker", "Apptainer")
def test_the_faults_of_a_job_stay_its_own(site):
    for code in (0, 1, 127, 137, 255):
        site.submit(f"exit{code}", f"exit {code}")
        site.expect(f"exit{code}", f"ended: {code}")
    for name, shell in {"typo": "pyhton", "folder": "/bin"}.items():
        site.submit(name, "", shell=shell)
        wait_until(lambda name=name: site.read_state(name).startswith("ended"), pause=0.3)
        assert site.read_state(name) in ("ended: 1", "ended: 126", "ended: 127", "ended: 255"), site.read_log(name)


@nightly
@on(CURRENT, "Podman")
def test_a_job_waits_for_the_specification_and_the_device_of_its_gpu(site):
    for name, path in {"unknown": "/run/cdi/nvidia.json", "gone": "/run/dev/nvidia0"}.items():
        site.host.run("mv", path, "/run/aside", root=True)
        site.submit(name, "true", **{GPU: "1"})
        site.expect(name, "waiting: GpuUnavailable")
        assert "no-additional-gids" in site.apply(code=1, engine="Podman", gpus=[0])
        site.host.run("mv", "/run/aside", path, root=True)
        site.expect(name, "ended: GpuUnavailable")
    site.submit("next", "ls /dev/nvidia0", **{GPU: "1"})
    site.expect("next", "ended: 0")


@on("Docker")
def test_jobs_wait_for_a_daemon_that_restarts(site):
    site.start("running")
    send(site, SERVICE, signal.SIGSTOP)  # so that it finds the daemon down
    site.host.run("sh", "-c", "kill $(cat /run/docker.pid)", root=True)
    wait_until(lambda: not site.host.find_processes("dockerd"), pause=0.1)
    send(site, SERVICE, signal.SIGCONT)
    site.submit("new", "true")
    for name in ("running", "new"):
        site.expect(name, "waiting: EngineUnavailable")
    daemons.start(site.host, "Docker")
    site.expect("running", "ended: EngineUnavailable")
    site.expect("new", "ended: 0")


@nightly
@on(CURRENT, "Docker")
def test_a_container_that_outlives_its_engine_is_removed(site):
    site.start("job")
    site.host.kill(" run --name=fedjob-")
    site.expect("job", "ended: EngineUnavailable")
    assert not site.host.find_processes(lone_site.SAVES_AND_EXITS)


@on("Apptainer")
def test_a_job_waits_for_an_engine_that_starts_no_container(site):
    settings = f"{os.environ[host.APPTAINER]}/../etc/apptainer"
    site.host.run("mount", "-t", "tmpfs", "none", settings, root=True)
    site.submit("job", "true")
    site.expect("job", "waiting: EngineUnavailable")
    site.host.run("umount", settings, root=True)
    site.expect("job", "ended: EngineUnavailable")


@nightly
@on(CURRENT)
def test_jobs_wait_for_a_full_disk(site):
    folder = site.home / "jobs"
    site.host.run("mount", "-t", "tmpfs", "-o", "size=64m", "none", folder, root=True)
    site.start("writer", "echo started; while dd if=/dev/zero count=8 >>/tmp/file; do sleep 0.2; done; exit 1")
    site.host.run("cp", "/dev/zero", folder / "ballast", code=1)
    site.expect("writer", "ended: DiskFull")
    site.submit("next", "true")
    site.expect("next", "waiting: DiskFull")
    site.host.run("rm", folder / "ballast")
    site.expect("next", "ended: 0")


@nightly
@on(CURRENT)
def test_a_hung_mount_holds_up_only_its_own_jobs(site):
    # A FUSE file system whose server never answers.
    mount = "exec 3<>/dev/fuse; mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other hung other"
    site.host.start("sh", "-ec", f"{mount}; echo mounted; exec sleep 86400", log="fuse", root=True)
    wait_until(lambda: "mounted" in site.host.read_log("fuse"))
    site.submit("hung", "cat /data/age", data="other")
    site.expect("hung", "waiting: DataUnavailable")
    assert "does not respond" in site.host.read_log("service")
    site.submit("healthy", "cat /data/age", data="scans")
    site.expect("healthy", "ended: 0")
    site.host.run("umount", "--no-canonicalize", "--force", "--lazy", site.host.home / "other", root=True)
    site.expect("hung", "ended: 0")


@nightly
@on(CURRENT)
def test_suspend_ends_scripts_while_the_service_hangs(site):
    site.start("orphan")
    site.start("supervised")
    site.expect("supervised", "running")
    send(site, SERVICE, signal.SIGSTOP)
    os.kill(site.host.find_processes(SUPERVISOR)[0], signal.SIGKILL)
    assert "no script runs" in site.host.run("fedjob-site", "suspend").stdout
    assert not site.host.run("podman", "ps", "--quiet").stdout


@nightly
@on(CURRENT)
def test_the_engine_gets_the_variables_of_the_settings_and_a_script_does_not(site):
    def apply(**environment):
        starts = site.host.read_log("service").count("the engine works")
        site.apply(engine="Podman", environment=environment)
        wait_until(lambda: site.host.read_log("service").count("the engine works") > starts, pause=0.1)

    addition = site.host.write("more.conf", '[containers]\nenv = ["WARD=north"]\n')
    apply(CONTAINERS_CONF_OVERRIDE=str(addition), https_proxy="http://127.0.0.1:9")
    site.start("with", "echo started $WARD $https_proxy")
    apply()
    site.start("without", "echo started $WARD")
    assert [site.read_log(name).splitlines()[-1] for name in ("with", "without")] == ["started north", "started"]
