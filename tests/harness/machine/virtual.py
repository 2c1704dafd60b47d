"""Debian 13 in QEMU, with systemd and cgroups v2. Its only connection is SSH from this machine's loopback."""

from __future__ import annotations

import platform
import shlex
import shutil
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness.patience import SCALE, wait_until

from . import debian, host
from .host import UID, USER

SECONDS = 400  # for a boot or a command, under emulation
_QEMU = "qemu-system-x86_64"
_NETWORK = r"[Match]\nType=ether\n[Network]\nAddress=10.0.2.15/24\n"


def lacking() -> str:
    """Return why this machine cannot run one, "" if it can."""
    if platform.machine() != "x86_64" or not shutil.which(_QEMU):
        return "needs QEMU on x86-64; run `hack/packages qemu`"
    return host.lacking() or ("" if debian.find() else debian.MISSING)


@dataclass
class VirtualMachine:
    """system: from `debian.find`. folder: for its disk and the log of its console."""

    system: Path
    folder: Path
    home: Path = Path("/home", USER)
    _port: int = 0
    _qemu: subprocess.Popen[bytes] | None = None

    def create(self, file: Path) -> None:
        """Write the disk, with an account whose services start at boot. file: to copy into its home."""
        root = self.folder / "root"
        steps = [
            *debian.list_mount_steps(self.system, root),
            f"chroot {root} /usr/sbin/useradd --create-home --key UID_MAX={UID} --uid {UID} {USER}",
            f"echo {USER}:3000000:65536 | tee {root}/etc/subuid >{root}/etc/subgid",
            f"install -D /dev/null {root}/var/lib/systemd/linger/{USER}",
            f"install -m 644 {file} {root}{self.home}",
            f"ssh-keygen -q -t ed25519 -N '' -f {self.folder}/key",
            *(
                f"install -Dm 644 {self.folder}/key.pub {root}{home}/.ssh/authorized_keys"
                for home in ("/root", self.home)
            ),
            f"printf '{_NETWORK}' >{root}/etc/systemd/network/qemu.network",
            # Slurm, agents, timers and generators would take minutes under emulation.
            f"rm -r {root}/etc/systemd/*/*.target.wants {root}/usr/lib/systemd/*-generators",
            f"ln -s /dev/null {root}/etc/systemd/system/user@0.service",
            f"touch {root}/etc/.updated {root}/var/.updated",
            f"chroot {root} systemctl --quiet enable ssh systemd-networkd",
            f"mkfs.ext4 -q -d {root} {self.folder}/disk 3G",
        ]
        subprocess.run(["unshare", "--mount", "bash", "-ec", "\n".join(steps)], check=True)

    def boot(self) -> None:
        """Start the machine, and wait until the account's systemd runs."""
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        options = {
            "-m": 1536,
            "-display": "none",
            "-serial": f"file:{self.folder}/console.log",
            "-kernel": next(self.system.glob("boot/vmlinuz-*")),
            "-initrd": next(self.system.glob("boot/initrd.img-*")),
            "-append": "root=/dev/vda rw console=ttyS0 quiet mitigations=off",
            "-drive": f"file={self.folder}/disk,format=raw,if=virtio,cache=unsafe",
            "-nic": f"user,model=virtio,restrict=on,hostfwd=tcp:127.0.0.1:{self._port}-:22",
        }
        words = [str(word) for option in options.items() for word in option]
        self._qemu = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", _QEMU, *words], stdin=subprocess.DEVNULL)
        wait_until(self._has_booted, SECONDS, 2)

    def shut_down(self) -> None:
        """Have systemd stop all units and turn the machine off."""
        self.run("systemctl", "poweroff", root=True, code=None)
        self._qemu.wait(SECONDS * SCALE)

    def remove(self) -> None:
        """Stop the machine and delete its disk."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()
        (self.folder / "disk").unlink(missing_ok=True)

    def run(self, *words: str | Path, root: bool = False, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        """Run a program in the session of the first login. Check its exit code unless `code` is None."""
        settings = "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=ERROR", "BatchMode=yes"
        settings += "ControlMaster=auto", f"ControlPath={self.folder}/%r", "ControlPersist=yes"  # ends with the machine
        login = ["ssh", "-F/dev/null", f"-i{self.folder}/key", f"-p{self._port}", *(f"-o{each}" for each in settings)]
        command = shlex.join(map(str, words))
        done = subprocess.run(
            [*login, f"{'root' if root else USER}@127.0.0.1", command],
            capture_output=True, stdin=subprocess.DEVNULL, text=True, check=False, timeout=SECONDS * SCALE,
        )  # fmt: skip
        assert code in (None, done.returncode), f"{command}: {done.stdout}{done.stderr}"
        return done

    def _has_booted(self) -> bool:
        assert self._qemu.poll() is None, "QEMU has exited"
        return self.run("systemctl", "is-active", f"user@{UID}", root=True, code=None).returncode == 0
