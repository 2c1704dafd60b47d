"""An image of an earlier release: this checkout's, with a layer that replaces fedjob. It needs no builder."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from pathlib import Path
from typing import Any

from harness import releases

from .images import Images

_TYPE = "application/vnd.oci.image"


def write(
    images: Images, release: str, folder: Path, role: str = "runtime", *, tag: str = "", is_whole: bool = False
) -> tuple[str, Path]:
    """Return the image's name and its archive. tag: default: the release's commit.

    Unless it is whole, the archive is for nodes that have the other layers from the image of this role.
    """
    name = f"{getattr(images, role).rpartition(':')[0]}:{tag or release}"
    [runtime] = images.archives_of(role)
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}
    with tarfile.open(runtime) as tar:
        manifest = _blob(tar, _read(tar, "index.json")["manifests"][0])
        configuration = _blob(tar, manifest["config"])
        if is_whole:
            files |= {path: tar.extractfile(path).read() for path in map(_locate, manifest["layers"])}

    def add(content: bytes, kind: str) -> dict[str, Any]:
        digest = hashlib.sha256(content).hexdigest()
        files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": f"{_TYPE}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    layer = add(_layer(releases.unpack(release, folder / release), _packages(images)), "layer.v1.tar")
    configuration["rootfs"]["diff_ids"].append(layer["digest"])
    configuration["history"].append({"comment": release})
    manifest["layers"].append(layer)
    manifest["config"] = add(json.dumps(configuration).encode(), "config.v1+json")
    entry = add(json.dumps(manifest).encode(), "manifest.v1+json") | {"annotations": {"io.containerd.image.name": name}}
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()
    with tarfile.open(archive := folder / f"{release}.oci.tar", "w") as tar:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return name, archive


def _packages(images: Images) -> str:
    """Return the folder of the image's packages, by the Python in its SBOM."""
    parts = json.loads((images.folder / "runtime.cdx.json").read_text())["components"]
    [version] = [part["version"] for part in parts if part["type"] == "platform"]
    return f"opt/venv/lib/python{version.rpartition('.')[0]}/site-packages"


def _layer(source: Path, packages: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for package in (source / "runtime" / "fedjob", source / "operator" / "fedjob_operator"):
            (package / ".wh..wh..opq").touch()  # hides what the layers below have in this folder
            tar.add(package, f"{packages}/{package.name}")
    return buffer.getvalue()


def _blob(tar: tarfile.TarFile, descriptor: Any) -> Any:
    return _read(tar, _locate(descriptor))


def _locate(descriptor: Any) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def _read(tar: tarfile.TarFile, path: str) -> Any:
    file = tar.extractfile(path)
    assert file is not None
    return json.load(file)
