"""The sidecar that sends a job's metrics to its trackers, and what it adds to the server's pod.  PURE

A native sidecar that cannot start would hold up the server. So it has the server's image, which needs no second pull,
its Secrets and ConfigMaps are optional, it has no probes, and its first process does not exit before it is told to.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from fedjob.api import FederatedJob, Tracker
from fedjob.api.config import TRACKING_VARIABLE

from .... import names
from ....destinations import Destination, Tracking
from ....settings import Settings
from ...common.manifests.pod import base_variables, container, empty_folder, environment, literal, mount, secret_mode

_MOUNTS: Final = "/var/run/fedjob/tracking"
_REPORT, _SCRATCH = "tracker-report", "tracker-scratch"  # volumes; libraries may write credentials to the latter
_REPORT_FILE: Final = f"{_MOUNTS}/report/condition.json"
# Whatever fails, the process stays, as a sidecar that crashes would hold up the server.
_MAIN: Final = """import signal, sys, traceback
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
try:
    from fedjob.sidecar.supervisor import main
    main(sys.argv[1])
except Exception:
    traceback.print_exc()
    signal.pause()
"""
# Else the kubelet creates the folder for the sidecar's mount as root, and the server may be unable to write to it.
_MAKE_FOLDER: Final = """import contextlib, os, sys
with contextlib.suppress(OSError):
    os.mkdir(sys.argv[1])
"""


def candidates(tracker: Tracker, namespace: str, tracking: Tracking) -> list[Destination]:
    """Return the destinations that a job's tracker may mean."""
    usable = (each for each in tracking.destinations if each.type == tracker.type and each.is_open_to(namespace))
    return [each for each in usable if each.plugin == tracker.plugin and tracker.destination in (None, each.name)]


def chosen(job: FederatedJob, tracking: Tracking) -> list[tuple[Tracker, Destination]]:
    """Return the job's trackers that mean exactly one destination, each with it, if it allows their project."""
    found = ((tracker, candidates(tracker, job.metadata.namespace, tracking)) for tracker in job.spec.trackers)
    return [(tracker, places[0]) for tracker, places in found if len(places) == 1 and places[0].allows(tracker.project)]


def egress(job: FederatedJob, tracking: Tracking) -> list[dict[str, Any]]:
    """Return the egress rules of the job's destinations. They hold for every container of the pod."""
    rules = (rule for _, place in chosen(job, tracking) for rule in place.egress)
    return [rule.model_dump(mode="json", exclude_none=True) for rule in rules]


def added_to(pod: Mapping[str, Any], job: FederatedJob, settings: Settings) -> dict[str, Any]:
    """Return the server's pod with the sidecar, if the job has a destination."""
    places = chosen(job, settings.tracking)
    if not places:
        return dict(pod)
    (server,) = pod["containers"]
    own = [volume for _, place in places for volume in _volumes(place, secret_mode(pod["securityContext"]))]
    prepare = {
        **container(names.RUN_FOLDER_MAKER, server["image"], ["python", "-S", "-c", _MAKE_FOLDER], server["resources"]),
        "args": [names.RUN_FOLDER],
        "env": environment(base_variables({})),
        "volumeMounts": [mount("state", names.STATE_FOLDER, read_only=False)],
    }
    command = ["python", "-c", _MAIN, literal(json.dumps(_config(job, places)))]
    sidecar = {
        **container(names.TRACKER, server["image"], command, dict(settings.tracking.resources.items())),
        "restartPolicy": "Always",
        "env": environment({**base_variables({}), "PYTHONUNBUFFERED": "1", "OPENBLAS_NUM_THREADS": "1"}),
        "volumeMounts": [
            mount("config", names.CONFIG_FOLDER),
            mount("state", names.RUN_FOLDER, sub_path="run"),  # without the checkpoint and the sites' updates
            mount(_REPORT, f"{_MOUNTS}/report", read_only=False),
            mount(_SCRATCH, names.SCRATCH_FOLDER, read_only=False),
            *(mount(volume["name"], f"{_MOUNTS}/{volume['name']}") for volume in own),
        ],
    }
    reporting = {
        "env": [*server["env"], *environment({TRACKING_VARIABLE: _REPORT_FILE})],
        "volumeMounts": [*server["volumeMounts"], mount(_REPORT, f"{_MOUNTS}/report")],
    }
    return {
        **pod,
        "initContainers": [*pod.get("initContainers", ()), prepare, sidecar],
        "containers": [{**server, **reporting}],
        "volumes": [*pod["volumes"], *own, *({"name": name, **empty_folder({})} for name in (_REPORT, _SCRATCH))],
    }


def _volumes(place: Destination, mode: int) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []
    if place.secret:
        secret = {"secretName": place.secret, "optional": True, "defaultMode": mode}
        found.append({"name": f"{place.type.lower()}-secret", "secret": secret})
    if bundle := place.ca_bundle:
        source = {"name": bundle.config_map, "optional": True, "items": [{"key": bundle.key, "path": names.CA_FILE}]}
        found.append({"name": f"{place.type.lower()}-ca", "configMap": source})
    return found


def _config(job: FederatedJob, places: list[tuple[Tracker, Destination]]) -> dict[str, Any]:
    """Return a `fedjob.sidecar.config.SidecarConfig`."""
    trackers = [
        {
            "type": place.plugin or place.type,
            "project": place.resolve(tracker.project or job.metadata.name),
            "destination": place.name,
            "address": place.address,
            "folder": f"{_MOUNTS}/{place.type.lower()}",
            "secret": place.secret or "",
            "ca_bundle": place.ca_bundle.config_map if place.ca_bundle else "",
            "proxy_url": place.proxy_url or "",
            "entity": place.entity or "",
        }
        for tracker, place in places
    ]
    return {
        "server": f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}",
        "run": names.RUN_FOLDER,
        "report": _REPORT_FILE,
        "termination": names.TERMINATION_FILE,
        "trackers": trackers,
    }
