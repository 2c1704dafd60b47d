"""What hack/push and hack/release share: the registry that a user names, and the programs that talk to it."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
_PACKAGE = (ROOT / "runtime/fedjob/__init__.py").read_text(encoding="utf-8")
VERSION = re.findall(r'^__version__.*"(.*)"', _PACKAGE, re.MULTILINE)[0]
SITE_CHART = "fedjob-site"  # pushed last, so its tag marks a complete release

_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_ADDRESS = re.compile(rf"(?P<host>[a-z0-9]([a-z0-9.-]*[a-z0-9])?)(?P<port>:[0-9]{{1,5}})?(/{_PART})*")
_EXPECTED = "expected HOST[:PORT][/PATH] in lower case, such as registry.example.com/team"
_ABSENT = re.compile(r"manifest unknown|name unknown|not found|does not exist|status(code:)? 404", re.IGNORECASE)
_REMEDIES = (
    ("HTTP response to HTTPS", "for a registry without TLS, write REGISTRY=http://HOST"),
    ("HTTP request to an HTTPS", "for a registry with TLS on this machine, write REGISTRY=https://HOST"),
    ("x509|certificate", "name the certificate of the registry's CA in CA_FILE"),
    ("unauthorized|denied|authentication|credential", "log in with docker login, or with skopeo login and helm registry login"),
)  # fmt: skip


class ScriptError(Exception):
    """An error that ends the script with a message."""


@dataclass(frozen=True)
class Registry:
    """A registry with an optional path. name: as images start with it. loopback: whether it is on this machine."""

    name: str
    loopback: bool
    plain_http: bool
    ca_file: Path | None

    def image(self, name: str) -> str:
        """Return the reference of the image in the archive NAME.oci.tar, such as runtime or runtime-cuda."""
        return f"{self.name}/{tagged(name)}"

    def tls(self, work: Path, prefix: str = "") -> list[str]:
        """Return the options for TLS of skopeo, podman and buildah. work: a temporary folder."""
        if self.plain_http:
            return [f"--{prefix}tls-verify=false"]
        if self.ca_file is None:
            return []
        (work / "certificates").mkdir(exist_ok=True)
        shutil.copyfile(self.ca_file, work / "certificates/ca.crt")
        return [f"--{prefix}cert-dir={work / 'certificates'}"]

    def manifest(self, reference: str, work: Path) -> bytes:
        """Return the manifest that a tag has."""
        return run("skopeo", "inspect", "--raw", *self.tls(work), f"docker://{reference}")

    def digest(self, reference: str, work: Path) -> str | None:
        """Return the digest that a tag has, None if there is no such tag. Any other error raises ScriptError."""
        try:
            manifest = self.manifest(reference, work)
        except ScriptError as e:
            if _ABSENT.search(str(e)):
                return None
            raise
        return sha256(manifest)


def registry(text: str, ca_file: str = "") -> Registry:
    """Parse a registry as people write it. One on this machine has no TLS, unless it has https:// or a CA."""
    scheme, _, address = text.strip().rpartition("://")
    host, slash, path = address.rstrip("/").partition("/")
    name = host.lower() + slash + path
    if "@" in text:
        raise ScriptError(f"REGISTRY has a user or a digest, {_EXPECTED}; log in with docker login")
    found = _ADDRESS.fullmatch(name)
    if not found or scheme.lower() not in ("", "oci", "docker", "http", "https"):
        raise ScriptError(f"REGISTRY: got {text!r}, {_EXPECTED}")
    if "." not in found["host"] and not found["port"]:
        meant = "localhost:5000" if found["host"] == "localhost" else f"docker.io/{name}, or {host}:443{slash}{path}"
        raise ScriptError(f"REGISTRY: {name} has neither a domain nor a port; write it in full, such as {meant}")
    if ca_file and not Path(ca_file).is_file():
        raise ScriptError(f"CA_FILE: {ca_file} is not a file")
    loopback = bool(re.fullmatch(r"localhost|127(\.[0-9]+){3}", found["host"]))
    plain = scheme.lower() == "http" or (loopback and scheme.lower() != "https" and not ca_file)
    return Registry(name, loopback, plain, Path(ca_file).resolve() if ca_file else None)


def tagged(name: str) -> str:
    """Return repository and tag of the image in the archive NAME.oci.tar."""
    image, dash, variant = name.partition("-")
    return f"fedjob-{image}:{VERSION}{dash}{variant}"


def archive(folder: Path, name: str) -> Path:
    """Return the path of an image's archive, which must exist."""
    path = folder / f"{name}.oci.tar"
    if not path.is_file():
        raise ScriptError(f"{path} does not exist; build it with make images")
    return path


def source(path: Path) -> str:
    """Return an archive as skopeo and buildah name it. Docker before 25 saves a format of its own."""
    try:
        with tarfile.open(path) as found:
            names = {os.path.normpath(name) for name in found.getnames()}
    except (tarfile.TarError, EOFError) as e:
        raise ScriptError(f"{path} is not a complete archive; delete it and run make images") from e
    return f"{'docker' if 'manifest.json' in names else 'oci'}-archive:{path}"


def sha256(content: bytes) -> str:
    """Return a digest as registries write it."""
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def chosen(variable: str) -> bool:
    """Return whether an option in the environment is on."""
    value = os.environ.get(variable, "")
    if value.lower() not in ("", "0", "false", "no", "1", "true", "yes"):
        raise ScriptError(f"{variable}: got {value!r}, expected 1 or 0")
    return value.lower() in ("1", "true", "yes")


def run(*command: str | Path, progress: bool = False) -> bytes:
    """Run a program and return its output. progress: show the output instead."""
    done = subprocess.run(command, stdout=sys.stderr if progress else subprocess.PIPE, stderr=subprocess.PIPE)
    if done.returncode:
        error = done.stderr.decode(errors="replace").strip()
        remedy = next((f"\n{text}" for sign, text in _REMEDIES if re.search(sign, error, re.IGNORECASE)), "")
        raise ScriptError(f"{Path(command[0]).name} failed: {error}{remedy}")
    return done.stdout or b""


def say(text: str) -> None:
    """Report progress or an error."""
    sys.stderr.write(f"{Path(sys.argv[0]).name}: {text}\n")


def script(main: Callable[[], None]) -> None:
    """Run a script's main function, and exit with 1 and a message if it fails."""
    try:
        main()
    except ScriptError as e:
        say(str(e))
        sys.exit(1)
    except KeyboardInterrupt:
        sys.exit(130)
