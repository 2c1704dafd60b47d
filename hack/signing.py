"""Signatures of a release's images and charts, made with cosign and a key."""

from __future__ import annotations

import getpass
import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from registries import ROOT, Registry, ScriptError, chosen, run

# By default, cosign fetches the addresses of Sigstore's public services and uploads each signature to their log.
_WITHOUT_LOG = ("--use-signing-config=false", "--tlog-upload=false")


@dataclass(frozen=True)
class Signer:
    """cosign with a key. logged: whether signatures go to the public transparency log. options: for the registry."""

    cosign: str
    key: str
    public_key: Path
    logged: bool
    options: tuple[str, ...]

    def sign(self, reference: str, digest: str) -> None:
        """Sign a digest, unless this key has signed it already, and verify the signature that the registry has."""
        repository, _, tag = reference.rpartition(":")
        # Without its name and version, one signed artifact could be served under the tag of another.
        name = f"--annotations=artifact={repository.rpartition('/')[2]}:{tag}"
        subject = (*self.options, name, f"{repository}@{digest}")
        try:
            self._verify(subject)
        except ScriptError:
            run(self.cosign, "sign", f"--key={self.key}", *(["--yes"] if self.logged else _WITHOUT_LOG), *subject)
            self._verify(subject)

    def _verify(self, subject: tuple[str, ...]) -> None:
        log = [] if self.logged else ["--private-infrastructure"]
        run(self.cosign, "verify", f"--key={self.public_key}", *log, *subject)


def load_signer(to: Registry, work: Path) -> Signer | None:
    """Return the signer for COSIGN_KEY, None without one. Raises ScriptError if the key cannot be used."""
    key, logged = os.environ.get("COSIGN_KEY"), chosen("TRANSPARENCY_LOG")
    if not key:
        if logged:
            raise ScriptError("TRANSPARENCY_LOG needs a key in COSIGN_KEY")
        return None
    cosign = shutil.which("cosign") or run(ROOT / "hack/cosign").decode().strip()
    if not cosign:
        raise ScriptError("COSIGN_KEY needs cosign; install version 3.0.4 or later first")
    if "://" not in key:  # else in a KMS
        if not Path(key).is_file():
            raise ScriptError("COSIGN_KEY is neither a file nor a URI; cosign generate-key-pair writes cosign.key")
        if "COSIGN_PASSWORD" not in os.environ:  # cosign would ask for each artifact
            os.environ["COSIGN_PASSWORD"] = getpass.getpass(f"Password of {key}: ") if sys.stdin.isatty() else ""
    public_key = work / "cosign.pub"
    try:
        public_key.write_bytes(run(cosign, "public-key", f"--key={key}"))
    except ScriptError as e:
        raise ScriptError(f"nothing was pushed; check COSIGN_KEY and COSIGN_PASSWORD: {e}") from e
    options = ["--allow-http-registry"] if to.plain_http else [f"--registry-cacert={to.ca_file}"] if to.ca_file else []
    return Signer(cosign, key, public_key, logged, tuple(options))
