"""The gateway on loopback: HAProxy as the chart's Deployment runs it, DNS, and the servers that a test starts."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from ..kubernetes import certificates
from ..kubernetes.helm import Helm, one
from ..kubernetes.kube import until
from .dns import Names
from .servers import ENROLMENT_PORT, Replica, Server, family_of, serving

DOMAIN = "hub.test"
CLIENT = "hospital-a"
SECONDS = 10.0  # only reached after a failure
IPV6_SUBNET = ipaddress.ip_network("fd00:10:96::/120")
_FILE = "gateway.cfg"


@contextlib.contextmanager
def own_namespace() -> Iterator[None]:
    """Move this thread, and what it starts, to a network namespace whose loopback has `IPV6_SUBNET`. Needs root."""
    with Path("/proc/thread-self/ns/net").open("rb") as previous:
        os.unshare(os.CLONE_NEWNET)
        try:
            commands = ["link set lo up", *(f"address add {address}/128 dev lo nodad" for address in IPV6_SUBNET)]
            subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
            yield
        finally:
            os.setns(previous, os.CLONE_NEWNET)


class RefusedError(Exception):
    """The gateway closed the connection before the server's first message."""


class Network:
    """Loopback addresses of its own, so that every server has the port that it has on a cluster.

    options: further ones for Helm. is_ipv6: the addresses are in `IPV6_SUBNET`, which exists only within `own_namespace`.
    """

    def __init__(self, folder: Path, helm: Helm, *options: str, is_ipv6: bool = False) -> None:
        pid = os.getpid()
        self.subnet = f"127.{pid // 250 % 250 + 1}.{pid % 250 + 1}"
        self._is_ipv6 = is_ipv6
        self.address = self.host(1)
        self.folder = folder
        self.authority = certificates.write(folder)
        self.authority.issue(folder, CLIENT)
        self.names = Names(self.host(2))
        self._hosts = iter(range(10, 200))
        self._stack = contextlib.ExitStack()
        services = f"{self.host(0)}/{121 if is_ipv6 else 25}"
        values = f"gateway.address=hub.example:443,trustDomain={DOMAIN},gateway.serviceCIDRs={{{services}}}"
        objects = helm.template("fedjob", "--set", values, *options)
        self._config = one(objects, "ConfigMap", "-gateway")["data"][_FILE]
        [self._container] = one(objects, "Deployment", "-gateway")["spec"]["template"]["spec"]["containers"]
        self.operator = next(v["value"] for v in self._container["env"] if v["name"] == "OPERATOR")

    def __enter__(self) -> Network:
        self._stack.enter_context(self.names)
        return self

    def __exit__(self, *error: object) -> None:
        self._stack.close()

    def host(self, number: int) -> str:
        """Return an address. Only those below 128 are in `gateway.serviceCIDRs`."""
        return str(IPV6_SUBNET[number]) if self._is_ipv6 else f"{self.subnet}.{number}"

    @contextlib.contextmanager
    def gateway(self, number: int = 1) -> Iterator[subprocess.Popen[str]]:
        """Run the container's command. Its output is in `log`. number: of its address; sites connect to 1."""
        assert self._config.count("parse-resolv-conf") == 1
        server = f"nameserver test {self.host(2)}:{self.names.port}"
        (self.folder / _FILE).write_text(self._config.replace("parse-resolv-conf", server))
        command = [str(self.folder / _FILE) if part.endswith(_FILE) else part for part in self._container["command"]]
        variables = {v["name"]: v.get("value", self.host(number)) for v in self._container["env"]}  # or the pod's IP
        path = os.pathsep.join((os.environ["PATH"], "/usr/sbin"))
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(command, env={**variables, "PATH": path}, stdout=log, stderr=log, text=True)
        try:
            until("the gateway", lambda: process.poll() is not None or self.get("/healthz", number))
            assert process.poll() is None, self.log
            yield process
        finally:
            process.kill()
            process.wait()

    @property
    def log(self) -> str:
        """The gateway's output."""
        return (self.folder / "log").read_text()

    def get(self, path: str, number: int = 1) -> str:
        """Return a page from the port for metrics and probes, "" if nothing listens."""
        host = f"[{self.host(number)}]" if self._is_ipv6 else self.host(number)
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{host}:8404{path}") as page:
            return str(page.read().decode())
        return ""

    def server(self, name: str, names: Sequence[str], number: int = 0) -> Server:
        """Start a server whose certificate is valid for `names`."""
        self.authority.issue(self.folder, name, names)
        server = Server(self.host(number or next(self._hosts)), name, self.folder)
        self._stack.enter_context(serving(server))
        return server

    def job(self, service: str, namespace: str = "team-a", number: int = 0) -> Server:
        """Start the server of a job and add its Service to DNS."""
        server = self.server(service, [f"{service}.{namespace}.jobs.{DOMAIN}"], number)
        self.names.records[f"{service}.{namespace}.svc.cluster.local"] = [server.address]
        return server

    def replica(self, name: str) -> Replica:
        """Start a replica of the operator that does not lead, and add it to DNS."""
        server = self.server(name, [DOMAIN, f"enrol.{DOMAIN}"])
        self._stack.enter_context(serving(Server(server.address, name, self.folder, ENROLMENT_PORT)))
        replica = Replica(server.address)
        self._stack.enter_context(serving(replica))
        self.names.records.setdefault(self.operator, []).append(server.address)
        return replica

    def connect(self, name: str, source: int = 3) -> Connection:
        """Connect as a site does. Raises RefusedError. source: number of the client's address."""
        context = ssl.create_default_context(cafile=str(self.folder / "ca.crt"))
        context.load_cert_chain(self.folder / f"{CLIENT}.crt", self.folder / f"{CLIENT}.key")
        line = self.dial(source)
        try:
            return Connection(context.wrap_socket(line, server_hostname=name))
        except (ssl.SSLEOFError, ConnectionResetError, BrokenPipeError) as error:
            raise RefusedError(name) from error
        finally:
            line.close()  # wrap_socket has detached it, unless it failed

    def dial(self, source: int = 3) -> socket.socket:
        """Connect without TLS."""
        has_source = family_of(self.address) == family_of(self.host(source))
        return socket.create_connection((self.address, 8443), SECONDS, (self.host(source), 0) if has_source else None)

    def reached(self, name: str, source: int = 3) -> str:
        """Return which server a new connection to this name reaches; "" if it is refused."""
        try:
            with self.connect(name, source) as connection:
                return connection.server
        except RefusedError:
            return ""


class Connection:
    """A stream to a server. server, client: the names that each side has in its certificate."""

    def __init__(self, line: ssl.SSLSocket) -> None:
        self._line = line
        if not (greeting := line.recv(1024)):
            raise RefusedError(line.server_hostname)
        self.server, self.client = greeting.decode().split()

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *error: object) -> None:
        self._line.close()

    def echo(self, text: str = "ping") -> bool:
        """Return whether the server still answers."""
        try:
            self._line.sendall(text.encode())
            return self._line.recv(1024).decode() == text
        except OSError:
            return False
