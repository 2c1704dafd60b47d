"""What a machine's administrator has set up before fedjob: Podman's storage, Docker, Slurm, and a registry."""

from __future__ import annotations

import json
import os
from pathlib import Path

from harness.patience import wait_until

from .host import UID, USER, Host

REGISTRY = "localhost:5000"  # which every engine reaches without TLS, once Podman is told so
GPUS = 2
PROXY_PASSWORD = "p-4711"


def start(host: Host, engine: str) -> None:
    """Prepare a machine for an engine, after each boot."""
    if engine == "Podman":
        _configure_podman(host)
    elif engine == "Docker":
        _start_docker(host)
    elif engine == "Slurm":
        _start_slurm(host)


def _configure_podman(host: Host) -> None:
    host.write(".config/containers/storage.conf", '[storage]\ndriver = "overlay"\n')
    host.write(".config/containers/registries.conf", f'[[registry]]\nlocation = "{REGISTRY}"\ninsecure = true\n')
    # crun 1.8 rejects hybrid cgroups, and the machine has no journal.
    engine = '[engine]\nruntime = "runc"\nevents_logger = "file"\n'
    # conda-forge's build would lock a folder of its own installation.
    network = f'[network]\nnetwork_config_dir = "{host.home}/.config/containers/networks"\n'
    host.write(".config/containers/containers.conf", engine + network)


def _start_docker(host: Host) -> None:
    settings = {"data-root": str(host.folder / "docker"), "iptables": False, "bridge": "none", "group": USER}
    (file := host.folder / "docker.json").write_text(json.dumps(settings))
    host.start("dockerd", f"--config-file={file}", log="docker", root=True)
    wait_until(lambda: host.run("docker", "info", code=None).returncode == 0)


def _start_slurm(host: Host) -> None:
    """Start a cluster of one node."""
    folder = host.folder / "slurm"
    folder.mkdir(exist_ok=True)
    lines = [
        "ClusterName=test",
        f"SlurmctldHost={host.name}(127.0.0.1)",
        f"StateSaveLocation={folder}/state",
        f"SlurmdSpoolDir={folder}/spool",
        "SlurmdParameters=config_overrides",
        "CommunicationParameters=NoInAddrAny,NoCtldInAddrAny",
        "ProctrackType=proctrack/linuxproc",
        "SelectType=select/cons_tres",
        "SchedulerParameters=batch_sched_delay=0,sched_interval=1",
        "MailProg=/bin/true",
        "MinJobAge=3600",  # so that a test can count the batch jobs
        "KillWait=5",
        "ReturnToService=2",
        "GresTypes=gpu",
        f"NodeName={host.name} NodeAddr=127.0.0.1 CPUs=4 RealMemory=8000 Gres=gpu:{GPUS}",
        f"PartitionName=main Nodes={host.name} Default=YES State=UP Hidden=YES",
        f"PartitionName=urgent Nodes={host.name} PriorityTier=2",
        "PreemptType=preempt/partition_prio",
        "PreemptMode=CANCEL",
    ]
    (folder / "slurm.conf").write_text("\n".join([*lines, ""]))
    (folder / "gres.conf").write_text(f"Name=gpu File=/run/dev/nvidia[0-{GPUS - 1}]\n")
    host.variables["SLURM_CONF"] = str(folder / "slurm.conf")
    _create_gpus(host)
    (key := folder / "munge.key").write_bytes(os.urandom(128))
    key.chmod(0o600)
    host.run("mkdir", "/run/munge", root=True)
    files = [f"--{kind}-file={folder}/munge.{kind}" for kind in ("key", "log", "pid", "seed")]
    host.run("munged", "--force", *files, root=True)
    host.start("slurmctld", "-D", log="slurmctld", root=True)
    host.start("slurmd", "-D", log="slurmd", root=True)
    wait_until(lambda: host.run("sinfo", "--noheader", "--format=%t", code=None).stdout.strip() in ("idle", "mix"))


def _create_gpus(host: Host) -> None:
    """Create devices that stand for GPUs, and do nothing."""
    for number in range(GPUS):
        host.run("mknod", "-m", "666", f"/run/dev/nvidia{number}", "c", "1", "3", root=True)


def announce_gpus(host: Host) -> None:
    """Write a CDI specification, as NVIDIA's toolkit does."""
    _create_gpus(host)
    mounts = [
        {"hostPath": f"/run/dev/nvidia{n}", "containerPath": f"/dev/nvidia{n}", "options": ["bind"]}
        for n in range(GPUS)
    ]
    devices = [{"name": str(number), "containerEdits": {"mounts": [mount]}} for number, mount in enumerate(mounts)]
    (file := host.folder / "nvidia.json").write_text(
        json.dumps({"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": devices})
    )
    host.run("install", "-D", file, "/run/cdi/nvidia.json", root=True)


def start_proxy(host: Host) -> str:
    """Start an HTTP proxy that asks for a password, and return its URL."""
    (file := host.folder / "proxy.conf").write_text(f"Port 3128\nListen 127.0.0.1\nBasicAuth site {PROXY_PASSWORD}\n")
    host.start("stdbuf", "-oL", "tinyproxy", "-d", "-c", file, log="proxy", root=True)
    wait_until(lambda: host.run("curl", "-s", "127.0.0.1:3128", code=None).returncode == 0)
    return f"http://site:{PROXY_PASSWORD}@127.0.0.1:3128"


def list_batch_jobs(host: Host, states: str = "") -> list[str]:
    """Return name and state of the account's batch jobs: those in the queue, or with `all` every one so far."""
    selection = [f"--states={states}"] if states else []
    return host.run("squeue", "--all", "--noheader", f"--user={UID}", "--format=%j %T", *selection).stdout.splitlines()


def preempt(host: Host) -> None:
    """Let an urgent job of another account take the whole node for a moment."""
    host.run("sbatch", "--partition=urgent", "--cpus-per-task=4", "--output=/dev/null", "--wrap=true", root=True)


def set_partition(host: Host, state: str) -> None:
    """Keep new batch jobs in the queue with DOWN, and let them start with UP."""
    host.run("scontrol", "update", "PartitionName=main", f"State={state}", root=True)


def serve_image(host: Host, archive: Path, name: str, engine: str) -> None:
    """Start the machine's registry with the image of an OCI archive. name: it starts with REGISTRY."""
    storage = {"filesystem": {"rootdirectory": str(host.folder / "registry")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}
    (file := host.folder / "registry.json").write_text(json.dumps(settings))
    host.start("docker-registry", "serve", file, log="registry", root=True)
    wait_until(lambda: "listening on" in host.read_log("registry"))
    push_image(host, archive, name, engine)


def push_image(host: Host, archive: Path, name: str, engine: str) -> None:
    """Add the image of an OCI archive to the machine's registry."""
    options = ["--insecure-policy", "--quiet", "--dest-tls-verify=false"]
    if engine == "Docker":  # which reads zstd only from version 23 on
        options.append("--dest-compress-format=gzip")
    host.run("skopeo", "copy", *options, f"oci-archive:{host.share(archive)}", f"docker://{name}", root=True)
