"""What a client's pod gets if the site sends the log of its script.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedjob.api.config import SCRIPT_LOG_PERMIT, SCRIPT_LOG_VARIABLE, ScriptLogSettings

from ...common.manifests.pod import environment
from ...common.manifests.wrapper import call_main, run_python

PERMIT = {SCRIPT_LOG_PERMIT: "Send"}
"""Data of the ConfigMap."""
_RUN_BY_ITSELF = f"""del os.environ["{SCRIPT_LOG_VARIABLE}"]
os.execvp(sys.argv[1], sys.argv[1:])"""
_RELAY = call_main("fedjob.client.script_log.relay", without_fedjob=_RUN_BY_ITSELF)


def added_to(pod: Mapping[str, Any], nodes: int) -> dict[str, Any]:
    """Return a pod spec whose script runs behind the relay, which masks every variable that comes from a Secret."""
    (client,) = pod["containers"]
    secrets = tuple(each["name"] for each in client["env"] if "secretKeyRef" in each.get("valueFrom", ()))
    settings = ScriptLogSettings(nodes=nodes, secrets=secrets).model_dump_json(exclude_defaults=True)
    relay = run_python(_RELAY, client["command"][0], otherwise=f'unset {SCRIPT_LOG_VARIABLE}; exec "$@"')
    client = {
        **client,
        "command": [*relay, *client["command"]],
        "env": [*client["env"], *environment({SCRIPT_LOG_VARIABLE: settings})],
    }
    return {**pod, "containers": [client], "volumes": [_with_permit(volume) for volume in pod["volumes"]]}


def _with_permit(volume: Mapping[str, Any]) -> Mapping[str, Any]:
    if volume["name"] != "config":
        return volume
    items = [*volume["configMap"]["items"], {"key": SCRIPT_LOG_PERMIT, "path": SCRIPT_LOG_PERMIT}]
    return {**volume, "configMap": {**volume["configMap"], "items": items}}
