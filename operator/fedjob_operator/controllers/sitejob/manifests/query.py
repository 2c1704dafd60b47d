"""Manifests of the pod that runs a job's query.  PURE

It is a pod of its own, because a NetworkPolicy cannot tell the containers of a pod apart. It has the site's own image,
and none of the job's files, variables and keys.
"""

from __future__ import annotations

from typing import Any, Final

from fedjob.api.helper_pod import without_devices
from fedjob.api.snapshot_orders import PASSWORD_VARIABLE, Orders
from fedjob.api.v1alpha1.database import PASSWORD_KEY, Database

from .... import names
from ....resources.plan import Create, Manifest
from ...common.manifests import ca_bundle, network
from ...common.manifests.meta import child
from ...common.manifests.pod import UNSCRAPED_NOTES, empty_folder, mount, template
from . import client, helper
from .client import ClientContext

VOLUME: Final = "snapshot"
_ORDERS_FILE: Final = "orders.json"
_SNAPSHOT_MOUNT: Final = "/var/lib/fedjob-snapshot"


def supporting_objects(at: ClientContext) -> list[Manifest]:
    """Return the NetworkPolicy with the way to the database, and the ConfigMap with the query."""
    database = _find_database(at)
    name, tags = _name_objects(at), _label(at)
    egress = [] if database.is_file else [*network.dns(at.settings), {"ports": [network.tcp(database.port)]}]
    selector = {**at.selector, names.ROLE_LABEL: names.QUERY}
    return [
        network.policy(name, at.owner, tags, selector, ingress=[], egress=egress),
        child(names.CONFIG_MAP, name, at.owner, tags, data={_ORDERS_FILE: _write_orders(at)}),
    ]


def job(at: ClientContext, run: int) -> Create:
    """Return the Job that provides the snapshot for a run of the script."""
    assert at.snapshot is not None
    tags = {**_label(at), names.RUN_LABEL: str(run), names.SNAPSHOT_LABEL: at.snapshot.id}
    pod_template = template(tags, _describe_pod(at), at.settings, at.policy.pods, UNSCRAPED_NOTES, is_protected=True)
    spec = helper.describe_job_spec(pod_template)
    if queue := at.spec.scheduling.queue_name:
        tags[names.QUEUE_LABEL] = queue
        spec["suspend"] = True  # until the queue admits it
    if _find_database(at).password_secret:
        tags[names.REFERENCES_LABEL] = "true"  # an admission policy compares it with the SitePolicy
    start = names.digest(f"{at.owner.uid} {at.snapshot.id} {at.spec.job.attempt} {run}", 10)
    manifest = child(names.JOB, f"{at.owner.name[:46].rstrip('-')}-query-{start}", at.owner, tags, spec=spec)
    return Create(manifest, default_requests=client.choose_default_requests(at))


def _describe_pod(at: ClientContext) -> dict[str, Any]:
    """Return the pod, with the script's user, nodes and resources, so that the namespace admits it as it does that."""
    assert at.snapshot is not None
    assert at.data is not None
    database = _find_database(at)
    resources = at.spec.trainer.resources.model_dump(exclude_defaults=True)
    # The first pod binds a new claim to its node or zone, which must therefore have the script's GPUs.
    binds_claim = at.snapshot.rows is None and at.snapshot.claim != at.shared_policy.pods.state_claim
    command = [
        "python", "-m", "fedjob.databases",
        "--orders", f"{names.CONFIG_FOLDER}/{_ORDERS_FILE}",
        "--orders-digest", names.digest(_write_orders(at), 64),
        "--folder", _SNAPSHOT_MOUNT,
        "--report", at.settings.containers.termination_file,
    ]  # fmt: skip
    if at.snapshot.digest is not None:
        command += ["--digest", at.snapshot.digest]
    mounts = [
        mount("config", names.CONFIG_FOLDER),
        mount(VOLUME, _SNAPSHOT_MOUNT, read_only=False, sub_path=at.snapshot.folder),
        mount("scratch", names.SCRATCH_FOLDER, read_only=False),  # where SQLite sorts
    ]
    volumes = [
        {"name": "config", "configMap": {"name": _name_objects(at)}},
        {"name": VOLUME, "persistentVolumeClaim": {"claimName": at.snapshot.claim}},
        {"name": "scratch", **empty_folder(resources)},
    ]
    if at.data.claim is not None:
        command += ["--files", names.DATA_FOLDER]
        mounts.append(mount("data", names.DATA_FOLDER, sub_path=at.data.sub_path or ""))
        volumes.append({"name": "data", "persistentVolumeClaim": {"claimName": at.data.claim, "readOnly": True}})
    if (bundle := at.policy.ca_bundle) is not None:
        mounts.append(ca_bundle.mounted())
        volumes.append(ca_bundle.volume(bundle.config_map, bundle.key))

    program = helper.Program(names.QUERY, at.settings.query_image, command, mounts, volumes)
    pod = helper.describe_pod(
        program, resources if binds_claim else without_devices(resources), at.policy, at.settings, at.data
    )
    if database.password_secret:
        reference = {"secretKeyRef": {"name": database.password_secret, "key": PASSWORD_KEY}}
        pod["containers"][0]["env"].append({"name": PASSWORD_VARIABLE, "valueFrom": reference})
    return client.place(pod, at)


def _write_orders(at: ClientContext) -> str:
    assert at.spec.query is not None
    database = _find_database(at)
    return Orders(url=database.url, query=at.spec.query, limits=database.limits).model_dump_json()


def _find_database(at: ClientContext) -> Database:
    assert at.data is not None
    assert at.data.database is not None
    return at.data.database


def _name_objects(at: ClientContext) -> str:
    return f"{at.owner.name}-sql"


def _label(at: ClientContext) -> dict[str, str]:
    return {**at.labels, names.ROLE_LABEL: names.QUERY}
