"""The build context: a Containerfile and copies of the chosen files. The engine never sees the job's folder."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from pathlib import Path

from .contents import Contents
from .install import APP
from .pip_settings import SECRETS
from .requirements import INPUTS, Packages
from .text_files import decoded, without_credentials

_WITH_URLS = ("pyproject.toml", "setup.cfg", "setup.py", "uv.toml")


def inputs(packages: Packages, architecture: str) -> dict[str, str]:
    """Return the text files that the steps of the build read, by name."""
    lists = {
        "requirements.txt": packages.lines,
        "constraints.txt": packages.constraints,
        "options.txt": packages.options,
    }
    return {
        **{name: "".join(f"{line}\n" for line in dict.fromkeys(lines)) for name, lines in lists.items()},
        "plan.json": json.dumps({"architecture": architecture, "projects": packages.projects}),
        "install.py": Path(__file__).with_name("install.py").read_text(encoding="utf-8"),
    }


def containerfile(base: str, packages: Packages, architecture: str) -> str:
    """Return the Containerfile. Packages come first, so that a change of code keeps their layer."""
    digest = hashlib.sha256(without_credentials(json.dumps(inputs(packages, architecture))).encode())
    for name, path in packages.archives.items():
        with path.open("rb") as file:
            digest.update(name.encode() + hashlib.file_digest(file, "sha256").digest())
    mounts = [f"--mount=type=bind,source=inputs,target={INPUTS}", *(f"--mount=type=secret,id={id_}" for id_ in SECRETS)]
    run = " \\\n    ".join(["RUN " + mounts[0], *mounts[1:], f"python {INPUTS}/install.py"])
    return f"""\
FROM {base}
USER 0
# Requirements and pip's settings may hold credentials, so they are mounted, not copied. The digest is that of
# the requirements: not every engine notices a change in a mount.
{run} packages {digest.hexdigest()}
COPY app {APP}
{run} code
WORKDIR {APP}
USER 65532:65532
LABEL org.opencontainers.image.title="fedjob training image" \\
      org.opencontainers.image.base.name="{base}" \\
      org.opencontainers.image.base.digest="{base.partition("@")[2]}" \\
      dev.fedjob.sbom=""
"""


def write(context: Path, text: str, contents: Contents, packages: Packages, architecture: str) -> None:
    """Fill an empty folder. text: the Containerfile."""
    app = context / "app"
    for folder in (app, context / "inputs" / "archives"):
        folder.mkdir(parents=True)
    (context / "Containerfile").write_text(text, encoding="utf-8")
    for name, content in inputs(packages, architecture).items():
        (context / "inputs" / name).write_text(content, encoding="utf-8")
    for name, path in packages.archives.items():
        shutil.copyfile(path, context / "inputs" / name)
    for name in contents.files:
        source, copy = packages.folder / name, app / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.name in _WITH_URLS or source.resolve() in packages.read:
            copy.write_text(without_credentials(decoded(source)), encoding="utf-8")
        else:
            shutil.copyfile(source, copy)
        copy.chmod(0o755 if source.stat().st_mode & 0o100 else 0o644)  # pods do not run as the owner
    for name, target in contents.links.items():
        (app / name).parent.mkdir(parents=True, exist_ok=True)
        (app / name).symlink_to(os.path.relpath(app / target, (app / name).parent))
    for place, _, _ in os.walk(app):
        Path(place).chmod(0o755)
