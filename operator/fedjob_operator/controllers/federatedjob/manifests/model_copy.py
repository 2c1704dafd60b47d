"""Manifest of the Job that copies the final model of an earlier job to the volume of a server.  PURE

Its pod is like the server's, so that the namespace admits it, and a new volume is provisioned where the server can run.
"""

from __future__ import annotations

from fedjob.api.helper_pod import probes_like, without_devices

from .... import names
from ....resources.initial_model import InitialModel
from ....resources.plan import Create
from ...common.manifests.meta import child
from ...common.manifests.pod import base_variables, container, environment, mount, pod, template
from . import server
from .server import ServerContext

_SOURCE_FOLDER = "/var/lib/fedjob-source"
_SOURCE = names.RUN_FOLDER.replace(names.STATE_FOLDER, _SOURCE_FOLDER) + "/model.safetensors"


def job(of: ServerContext, model: InitialModel, claim_uid: str) -> Create:
    """Return the Job. Its digest changes with the model and the claim, so that its success counts only for these."""
    tags = {**of.labels, names.ROLE_LABEL: names.COPY}
    command = ["python", "-m", "fedjob.server.initial_file", "copy", names.INITIAL_FOLDER, model.digest, _SOURCE]
    like = server.main_container(of)
    own = {
        **container(names.COPY, of.settings.server_image, command, without_devices(like["resources"])),
        **probes_like(like),
        "env": environment({"PYTHONDONTWRITEBYTECODE": "1", **base_variables({})}),
        "volumeMounts": [mount("source", _SOURCE_FOLDER), mount("state", names.STATE_FOLDER, read_only=False)],
    }
    source = {"claimName": names.base(model.job, model.job_uid), "readOnly": True}
    volumes = [
        {"name": "source", "persistentVolumeClaim": source},
        {"name": "state", "persistentVolumeClaim": {"claimName": of.base}},
    ]
    spec = {
        "backoffLimit": 0,
        "completions": 1,
        "parallelism": 1,
        "podReplacementPolicy": "Failed",
        "template": template(tags, pod([own], volumes, of.settings) | server.placed(of), of.settings),
    }
    notes = {names.CLAIM_ANNOTATION: claim_uid}
    return Create(child(names.JOB, f"{of.base}-copy", of.owner, tags, notes, spec=spec))
