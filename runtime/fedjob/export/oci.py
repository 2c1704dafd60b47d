"""A final model as an OCI artifact: image specification 1.1, "Guidelines for Artifact Usage"."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

from ..errors import ExportError
from ..telemetry.records import LINEAGE_FILE
from .card import CARD_FILE
from .lineage import Lineage
from .oci_client import Repository
from .replies import resolved
from .source import MODEL_FILE, XGBOOST_FILE, Blocks, other_formats

_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
_TITLE = "org.opencontainers.image.title"  # the name that `oras pull` gives a layer's file
_EMPTY = b"{}"


def push(repository: Repository, model: Blocks, lineage: Lineage, card: bytes | None = None) -> str:
    """Push a model with its lineage and card, and return its reference by digest. Raises ExportError.

    The tag moves last. The manifest has no time, so that a run always gives the same digest.
    """
    document = lineage.document().encode()
    config = _blob(repository, _EMPTY, _digest(_EMPTY))
    weights = _blob(repository, model, f"sha256:{lineage.model.sha256}")
    record = _blob(repository, document, _digest(document))
    with other_formats(model.path) as files:
        others = [_other_layer(repository, file) for file in files]
    if card is not None:
        blob = _blob(repository, card, _digest(card))
        others.append({"mediaType": "text/markdown", **blob, "annotations": {_TITLE: CARD_FILE}})
    manifest = {
        "schemaVersion": 2,
        "mediaType": _MANIFEST,
        "artifactType": "application/vnd.fedjob.model.v1",
        "config": {"mediaType": "application/vnd.oci.empty.v1+json", **config},
        "layers": [
            {
                "mediaType": "application/vnd.fedjob.model.v1.safetensors",
                **weights,
                "annotations": {_TITLE: MODEL_FILE},
            },
            {"mediaType": "application/vnd.fedjob.lineage.v1+json", **record, "annotations": {_TITLE: LINEAGE_FILE}},
            *others,
        ],
        "annotations": lineage.labels("dev.fedjob."),
    }
    target, body = repository.target, json.dumps(manifest).encode()
    repository.retrying(lambda: repository.write("PUT", f"manifests/{target.tag}", body, _MANIFEST))
    return f"{target.host}/{target.repository}@{_digest(body)}"


def _other_layer(repository: Repository, path: Path) -> dict[str, Any]:
    with path.open("rb") as file:
        digest = "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()
    blob = _blob(repository, Blocks(path, lambda *_: None), digest)
    kind = "+json" if path.suffix == ".json" else ".safetensors"
    what = "xgboost" if path.name == XGBOOST_FILE else "adapter"
    return {"mediaType": f"application/vnd.fedjob.{what}.v1{kind}", **blob, "annotations": {_TITLE: path.name}}


def _blob(repository: Repository, content: bytes | Blocks, digest: str) -> dict[str, Any]:
    """Upload a blob unless the repository has it; return its digest and size. The registry verifies the digest."""

    def upload() -> None:
        if repository.has(f"blobs/{digest}"):
            return
        opened = repository.write("POST", "blobs/uploads/")
        if not opened.headers.get("Location"):
            raise ExportError(f"{repository.target.host} named no location for an upload, expected an OCI registry")
        location = resolved(opened.url, opened.headers["Location"])
        repository.write("PUT", f"{location}{'&' if '?' in location else '?'}digest={digest}", content)

    repository.retrying(upload, len(content))  # from its start: a broken upload has a part of the blob, or all
    return {"digest": digest, "size": len(content)}


def _digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()
