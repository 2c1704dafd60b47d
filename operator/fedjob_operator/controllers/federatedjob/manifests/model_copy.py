"""Manifest of the Job that copies the final model or the results of an earlier job to the volume of a server.  PURE

Its pod is like the server's, so that the namespace admits it, and a new volume is provisioned where the server can run.
"""

from __future__ import annotations

from fedjob.api.helper_pod import probes_like, without_devices
from fedjob.telemetry.records import INPUTS_FOLDER

from .... import names
from ....resources.initial_model import InitialModel
from ....resources.observed import Raw
from ....resources.plan import Create
from ...common.manifests.meta import child
from ...common.manifests.pod import base_variables, container, environment, mount, pod, template
from . import server
from .server import ServerContext

_SOURCE_FOLDER = "/var/lib/fedjob-source"
_SOURCE_RUN = names.RUN_FOLDER.replace(names.STATE_FOLDER, _SOURCE_FOLDER)


def job(of: ServerContext, model: InitialModel, claim_uid: str, earlier: Raw | None) -> Create:
    """Return the Job. Its digest changes with the source and the claim, so that its success counts only for these.

    earlier: the job that is copied from, which only the copy of a model can do without.
    """
    tags = {**of.labels, names.ROLE_LABEL: names.COPY}
    command = _choose_command(model, earlier)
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


def _choose_command(model: InitialModel, earlier: Raw | None) -> list[str]:
    if not model.name:
        source = f"{_SOURCE_RUN}/model.safetensors"
        return ["python", "-m", "fedjob.server.initial_file", "copy", names.INITIAL_FOLDER, model.digest, source]
    assert earlier is not None
    workflow_type = earlier["spec"]["workflow"].get("type", "")
    target = f"{names.RUN_FOLDER}/{INPUTS_FOLDER}/{model.name}"
    return ["python", "-m", "fedjob.server.inputs", workflow_type, _SOURCE_RUN, target, names.TERMINATION_FILE]
