"""A Linux machine for a site: namespaces with an unprivileged account, which exists nowhere else.

Its processes share a PID namespace, so a power cut is one SIGKILL, and no test leaves a container behind.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness.patience import SCALE, wait_until
from harness.sources import ROOT

from . import debian

FOLDER = Path("/var/tmp/fedjob-machines")  # on a disk, which overlays need
USER, UID = "hospital", 61234
APPTAINER, PODMAN = "FEDJOB_APPTAINER", "FEDJOB_PODMAN"  # the variables with the folders that hack/engine prints
_PROGRAMS = {"Podman": ("podman", "newuidmap"), "Docker": ("dockerd",), "Slurm": ("slurmctld", "slurmd", "munged")}
_SYSTEM_PATH = "/usr/bin:/bin:/usr/sbin:/sbin"


def lacking(engine: str = "") -> str:
    """Return why this machine cannot run a site with an engine, "" if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a test machine needs Linux and root"
    if missing := [name for name in _PROGRAMS.get(engine, ()) if not shutil.which(name, path=_SYSTEM_PATH)]:
        return f"not installed: {', '.join(missing)}; run `hack/packages machine`"
    if engine in ("Apptainer", "Slurm") and not os.environ.get(APPTAINER):
        return f"Apptainer is not installed; set {APPTAINER} to what `hack/engine apptainer` prints"
    return ""


@dataclass
class Host:
    """A machine. network: the command prefix that enters its network; none for that of the tests.

    programs: folders that come before the system's on its PATH.
    system: its root file system, from `debian.find`; None for that of the tests.
    """

    name: str
    network: Sequence[str] = ()
    system: Path | None = None
    variables: dict[str, str] = field(default_factory=dict)
    programs: list[str] = field(default_factory=list)
    _holder: subprocess.Popen[bytes] | None = None
    _init: int = 0
    _started: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def folder(self) -> Path:
        """The folder of all its files."""
        return FOLDER / self.name

    @property
    def home(self) -> Path:
        """The account's home."""
        return self.folder / "home"

    def create(self) -> None:
        """Create the account and its home."""
        self.remove()
        self.home.mkdir(parents=True)
        os.chown(self.home, UID, UID)
        lines = {
            "passwd": f"{USER}:x:{UID}:{UID}::{self.home}:/bin/sh",
            "group": f"{USER}:x:{UID}:",
            "subuid": f"{USER}:3000000:65536",
            "subgid": f"{USER}:3000000:65536",
            "hosts": f"127.0.0.1 {self.name}",
        }
        for name, line in lines.items():
            original = Path(self.system or "/", "etc", name)
            text = original.read_text() if original.exists() else "127.0.0.1 localhost"  # a new system has no hosts
            (self.folder / name).write_text(f"{text.rstrip()}\n{line}\n".lstrip())

    def boot(self) -> None:
        """Start the machine, with an empty /run."""
        runtime = f"/run/user/{UID}"
        steps = [
            f"hostname {self.name}",
            *(self._enter_system(self.system) if self.system else ()),
            "mount -t tmpfs -o mode=755 tmpfs /run",
            *(
                f"mount --bind {self.folder / name} /etc/{name}"
                for name in ("passwd", "group", "subuid", "subgid", "hosts")
            ),
            *(() if self.system else _open_closed_folders()),
            "mkdir -p /run/dev && mknod -m 666 /run/dev/fuse c 10 229",
            "if [ -e /dev/fuse ]; then mount --bind /run/dev/fuse /dev/fuse; fi",  # which only root may open here
            "mount -o remount,dev /run",
            f"mkdir -p {runtime} && chown {UID}:{UID} {runtime} && chmod 700 {runtime}",
            "mount --make-rshared /",
            "echo up",
            "while :; do sleep 3600 & wait; done",  # bash reaps orphans, as an init must
        ]
        unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc", "--uts"]
        command = ["setpriv", "--pdeathsig", "KILL", *self.network, *unshare, "bash", "-ec", "\n".join(steps)]
        self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL)
        assert self._holder.stdout.readline() == b"up\n"
        self._init = int(Path(f"/proc/{self._holder.pid}/task/{self._holder.pid}/children").read_text())

    def _enter_system(self, system: Path) -> Iterator[str]:
        """Yield commands that change the root. Unlike chroot, pivot_root still allows user namespaces."""
        root = self.folder / "root"
        yield from debian.list_mount_steps(system, root)
        yield f"touch {root}/etc/hosts && chmod 755 {root}/root"  # where the engines of conda-forge may be
        for folder in ("/dev", "/proc", "/sys"):
            yield f"mount --rbind {folder} {root}{folder}"
        for folder in (self.folder, *_list_engine_folders()):
            yield f"mount -o bind,X-mount.mkdir {folder} {root}{folder}"
        yield f"cd {root} && pivot_root . mnt && cd / && umount --lazy /mnt"

    def cut_power(self) -> None:
        """Kill all processes at once."""
        if self._holder is not None:
            self._holder.kill()
            self._holder.wait()
            self._holder.stdout.close()
            while self._started:
                self._started[-1].send_signal(signal.SIGCONT)  # nsenter stops together with its child
                self._started.pop().wait()
            wait_until(lambda: not Path(f"/proc/{self._init}/ns/pid").exists())
            self._holder = None

    def remove(self) -> None:
        """Stop the machine and delete its files."""
        self.cut_power()
        subprocess.run(["rm", "-rf", self.folder], check=True)

    def command(self, *words: str | Path, root: bool = False) -> list[str]:
        """Return the command that runs a program on the machine, by default under the account."""
        user = [] if root else ["setpriv", f"--reuid={UID}", f"--regid={UID}", "--init-groups"]
        apptainer = filter(None, [os.environ.get(APPTAINER)])
        first = "/usr/local/bin:/usr/bin" if self.system else str(Path(sys.executable).parent)
        programs = [first, *self.programs, *apptainer, _SYSTEM_PATH]
        variables = {
            "HOME": "/" if root else str(self.home),
            "PATH": ":".join(programs),
            "LANG": "C.UTF-8",
            **({} if root else {"USER": USER, "XDG_RUNTIME_DIR": f"/run/user/{UID}"}),
            **({"PYTHONPATH": os.environ["PYTHONPATH"]} if "PYTHONPATH" in os.environ else {}),
            **self.variables,
        }
        enter = ["nsenter", f"--target={self._init}", "--mount", "--pid", "--net", "--uts", "--"]
        environment = ["env", "-i", f"--chdir={self.home}", *(f"{name}={value}" for name, value in variables.items())]
        return [*enter, *user, *environment, *map(str, words)]

    def run(
        self, *words: str | Path, root: bool = False, code: int | None = 0, seconds: float = 180
    ) -> subprocess.CompletedProcess[str]:
        """Run a program, and check its exit code unless `code` is None."""
        done = subprocess.run(
            self.command(*words, root=root),
            capture_output=True, stdin=subprocess.DEVNULL, text=True, check=False, timeout=seconds * SCALE,
        )  # fmt: skip
        assert code in (None, done.returncode), f"{shlex.join(map(str, words))}: {done.stdout}{done.stderr}"
        return done

    def start(self, *words: str | Path, log: str, root: bool = False) -> subprocess.Popen[bytes]:
        """Start a program, which appends to a log in the machine's folder."""
        with (self.folder / f"{log}.log").open("ab") as out:
            command = self.command(*words, root=root)
            self._started.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out))
        return self._started[-1]

    def write(self, name: str, text: str) -> Path:
        """Write a file below the account's home, as the account."""
        path = self.home / name
        self.run("mkdir", "-p", path.parent)
        path.write_text(text)
        os.chown(path, UID, UID)
        return path

    def share(self, file: Path) -> Path:
        """Return a copy of a file that the account can read."""
        copy = self.folder / file.name
        if not copy.exists():
            shutil.copyfile(file, copy)
        return copy

    def read_log(self, name: str) -> str:
        """Return what the programs with this log have printed."""
        path = self.folder / f"{name}.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def kill(self, text: str) -> None:
        """Send SIGKILL to the processes whose command line has a text, and wait until they are gone."""
        found = self.find_processes(text)
        assert found, f"no process with {text!r}"
        for pid in found:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not set(found) & set(self.find_processes(text)))

    def find_processes(self, text: str) -> list[int]:
        """Return the machine's processes whose command line has a text, by their IDs outside the machine."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                words = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                if text in words and self._has(int(process.name)):
                    found.append(int(process.name))
        return found

    def _has(self, pid: int) -> bool:
        """Return whether a process descends from the machine's init, or was started in its PID namespace."""
        own = Path(f"/proc/{self._init}/ns/pid").readlink()
        while pid > 1:
            if Path(f"/proc/{pid}/ns/pid").readlink() == own:
                return True
            pid = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
        return False


def _list_engine_folders() -> set[Path]:
    """Return the installations of engines outside the system's folders."""
    return {Path(os.environ[engine]).parent for engine in (APPTAINER, PODMAN) if os.environ.get(engine)} - {
        Path("/usr")
    }


def _open_closed_folders() -> Iterator[str]:
    """Yield commands that let the account reach this checkout, Python and the engines, such as below root's home."""
    needed = {ROOT, Path(sys.prefix), Path(sys.base_prefix)}
    needed |= _list_engine_folders()
    needed |= {path.resolve() for path in needed}
    closed: dict[Path, list[Path]] = {}
    for path in sorted(needed):
        if above := [each for each in reversed(path.parents) if not each.stat().st_mode & 0o001]:
            closed.setdefault(above[0], []).append(path)
    for number, (top, paths) in enumerate(closed.items()):
        kept = Path(f"/run/closed/{number}")
        yield f"mkdir -p -m 700 /run/closed && mkdir {kept} && mount --rbind {top} {kept}"
        yield f"mount -t tmpfs -o mode=755 tmpfs {top}"
        for path in paths:
            yield f"mkdir -p {path} && mount --rbind {kept / path.relative_to(top)} {path}"


@contextlib.contextmanager
def running(name: str, network: Sequence[str] = (), system: Path | None = None) -> Iterator[Host]:
    """Run a new machine inside the block."""
    host = Host(name, network, system)
    host.create()
    try:
        host.boot()
        yield host
    finally:
        host.remove()
