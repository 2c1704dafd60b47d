"""The operator's settings for the pods at a site, which commands need to start a pod like them.  PURE"""

from __future__ import annotations

from typing import Any

from pydantic import ValidationError

from fedjob.api.v1alpha1.policy import ImageMirror

from ...resources.observed import Raw
from ...settings import Settings
from ..common.manifests.pod import security
from ..sitejob.mirrors import mirrored


def pod_defaults(policy: Raw, settings: Settings) -> dict[str, Any]:
    """Return status.podDefaults of a SitePolicy. Only in the hub's cluster does the operator know images."""
    images = (settings.server_image, settings.runtime_image) if settings.in_hub_cluster else ()
    mirrors = _read_mirrors(policy)
    pulled = dict(mirrored(image, mirrors) for image in images)
    secrets = dict.fromkeys([*settings.image_pull_secrets, *filter(None, pulled.values())])
    fields = {
        "images": list(pulled),
        "imagePullSecrets": list(secrets),
        "labels": dict(settings.job_pods.labels),
        "annotations": dict(settings.job_pods.annotations),
        "securityContext": {name: value for name, value in security(settings).items() if value is not None},
    }
    return {name: value for name, value in fields.items() if value}


def _read_mirrors(policy: Raw) -> list[ImageMirror]:
    entries = (policy["spec"].get("pods") or {}).get("imageMirrors") or ()
    try:
        return [ImageMirror.model_validate(entry) for entry in entries]
    except ValidationError:  # no job runs under such a policy
        return []
