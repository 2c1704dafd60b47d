"""Debian 13 for test machines: the root file system of hack/debian, with this checkout's fedjob."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from harness.sources import ROOT

VARIABLE = "FEDJOB_DEBIAN"
MISSING = f"Debian 13 is not built; set {VARIABLE} to what `hack/debian .venv/bin` prints"
_PACKAGES = ("runtime/fedjob", "operator/fedjob_console", "operator/fedjob_operator", "operator/fedjob_site")
_COMMAND = r"#!/usr/local/bin/python3\nfrom fedjob_site.cli.main import main\nmain()\n"


def find() -> Path | None:
    """Return the root file system, None if it is not built."""
    return Path(os.environ[VARIABLE]) if os.environ.get(VARIABLE) else None


def list_mount_steps(system: Path, target: Path) -> Iterator[str]:
    """Yield commands that mount a writable copy of the system. They need a mount namespace of their own."""
    [library] = (path.relative_to(system) for path in system.glob("opt/python/lib/python3.??/site-packages"))
    yield f"mkdir -p {target} {target}.upper {target}.work"
    yield f"mount -t overlay -o lowerdir={system},upperdir={target}.upper,workdir={target}.work overlay {target}"
    for package in map(Path, _PACKAGES):
        yield f"mount -o bind,X-mount.mkdir {ROOT / package} {target / library / package.name}"
        yield f"chroot {target} /usr/local/bin/python3 -m compileall -qq -x /templates/ /{library / package.name}"
    yield f"printf '{_COMMAND}' >{target}/usr/bin/fedjob-site && chmod 755 {target}/usr/bin/fedjob-site"
