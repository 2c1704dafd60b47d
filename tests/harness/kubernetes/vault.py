"""A Vault dev server on the loopback, with TLS, set up for the operator by the commands of the guide."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from fedjob.local.ports import reserve_port

from . import pages
from .control_plane import ADMIN, ControlPlane
from .kube import until
from .processes import Processes

BINARY = "FEDJOB_VAULT"


@dataclass(frozen=True)
class Vault:
    """A running server. folder: with its CA, its log and the operator's token."""

    folder: Path
    address: str
    process: subprocess.Popen[bytes]

    @property
    def options(self) -> tuple[str, ...]:
        """The options of an operator that uses this server."""
        files = f"--kms-token-file={self.folder}/token", f"--kms-ca-file={self.folder}/vault-ca.pem"
        return f"--kms-address={self.address}", *files

    def run(self, script: str) -> str:
        """Run shell commands as Vault's administrator. Return their output."""
        variables = {
            "PATH": f"{Path(os.environ[BINARY]).parent}:{os.defpath}",
            "HOME": str(self.folder),
            "VAULT_ADDR": self.address,
            "VAULT_CACERT": f"{self.folder}/vault-ca.pem",
            "VAULT_TOKEN": "root",
        }
        done = subprocess.run(["sh", "-ec", script], env=variables, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout

    @contextlib.contextmanager
    def silent(self) -> Iterator[None]:
        """Stop the process inside the block: connections open, and nothing responds."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def refusing(self) -> Iterator[None]:
        """Delete the operator's policy inside the block."""
        self.run("vault policy read fedjob >~/policy.hcl; vault policy delete fedjob")
        try:
            yield
        finally:
            self.run("vault policy write fedjob ~/policy.hcl")


@contextlib.contextmanager
def running(folder: Path, plane: ControlPlane) -> Iterator[Vault]:
    """Run a server that accepts the operator's service account, which exists only inside the block."""
    admin, accounts = plane.user(ADMIN), "/api/v1/namespaces/fedjob-system/serviceaccounts"
    processes, address = Processes(folder), f"127.0.0.1:{reserve_port()}"
    admin.call("POST", accounts, {"metadata": {"name": "fedjob-operator"}})
    try:
        token = admin.call("POST", f"{accounts}/fedjob-operator/token", {"spec": {"audiences": ["vault"]}})
        (folder / "token").write_text(token["status"]["token"])
        # Without this, Vault also listens at the next port, which may be in use.
        (folder / "config.hcl").write_text("disable_clustering = true\n")
        process = processes.start(
            os.environ[BINARY], "server", "-dev-tls", f"-dev-tls-cert-dir={folder}", f"-dev-listen-address={address}",
            "-dev-root-token-id=root", "-dev-no-store-token", f"-config={folder}/config.hcl",
        )  # fmt: skip

        def started() -> bool:
            processes.check()
            return "Root Token:" in (folder / "vault.log").read_text()

        until("Vault to start", started)
        vault = Vault(folder, f"https://{address}", process)
        cluster = f"kubernetes_host={plane.url} kubernetes_ca_cert=@{plane.ca} token_reviewer_jwt={ADMIN}"
        vault.run(f"vault auth enable kubernetes; vault write auth/kubernetes/config {cluster}")
        [commands] = [block for block in pages.blocks("guides/hub-admin/backup.md") if block.startswith("vault ")]
        vault.run(commands)
        yield vault
    finally:
        processes.stop()
        admin.call("DELETE", f"{accounts}/fedjob-operator")
