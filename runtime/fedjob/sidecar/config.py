"""Configuration of the sidecar, written by the operator, and the environment of each tracker's client library."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from ..api.limits import TRACKER_CREDENTIAL
from ..errors import ConfigError

_ADDRESS = {"MLflow": "MLFLOW_TRACKING_URI", "WandB": "WANDB_BASE_URL"}
_CREDENTIALS: Mapping[str, Mapping[str, str]] = {  # variables by the key in the Secret
    "MLflow": {
        "token": "MLFLOW_TRACKING_TOKEN",
        "username": "MLFLOW_TRACKING_USERNAME",
        "password": "MLFLOW_TRACKING_PASSWORD",
    },
    "WandB": {"token": "WANDB_API_KEY"},
}
_OF_PLUGINS = {"token": "TRACKER_TOKEN", "username": "TRACKER_USERNAME", "password": "TRACKER_PASSWORD"}
_PROXY_KEY = "proxyUrl"  # for a proxy with a password


@dataclass(frozen=True)
class Destination:
    """A tracker. secret, ca_bundle: names of the objects that are mounted at `folder`-secret and `folder`-ca."""

    type: str
    project: str
    destination: str
    address: str
    folder: str
    secret: str = ""
    ca_bundle: str = ""
    proxy_url: str = ""
    entity: str = ""


@dataclass(frozen=True)
class SidecarConfig:
    """Paths of the server's configuration and run folder, and of the files for the condition; and the trackers."""

    server: str
    run: str
    report: str
    termination: str
    trackers: tuple[Destination, ...]


def read(text: str) -> SidecarConfig:
    """Parse the operator's JSON, without the fields that only a later version knows."""
    given = json.loads(text)
    trackers = tuple(Destination(**_known(Destination, each)) for each in given["trackers"])
    return SidecarConfig(**_known(SidecarConfig, given | {"trackers": trackers}))


def _known(kind: type, given: Mapping[str, Any]) -> dict[str, Any]:
    return {each.name: given[each.name] for each in fields(kind) if each.name in given}


def environment(place: Destination) -> tuple[dict[str, str], list[str]]:
    """Return the variables of a client library, and the values among them that are secret.

    Raises ConfigError while the Secret or the CA bundle is missing or unusable.
    """
    secret = _secret(place) if place.secret else {}
    found = {_ADDRESS.get(place.type, "TRACKER_ADDRESS"): place.address}
    found |= {
        variable: secret[key] for key, variable in _CREDENTIALS.get(place.type, _OF_PLUGINS).items() if key in secret
    }
    if proxy := secret.get(_PROXY_KEY, place.proxy_url):
        found |= {"HTTPS_PROXY": proxy, "HTTP_PROXY": proxy}
    if place.entity:
        found["WANDB_ENTITY"] = place.entity
    if place.ca_bundle:
        file = Path(f"{place.folder}-ca", "ca.crt")
        if not file.is_file():
            raise ConfigError(f"ConfigMap {place.ca_bundle} or its key for the CA bundle is not in the job's namespace")
        found |= {"SSL_CERT_FILE": str(file), "REQUESTS_CA_BUNDLE": str(file)}
    return found, [value for key, value in secret.items() if key != "username"]


def _secret(place: Destination) -> dict[str, str]:
    found, keys = {}, _CREDENTIALS.get(place.type, _OF_PLUGINS)
    for key in (*keys, _PROXY_KEY):
        try:
            with Path(f"{place.folder}-secret", key).open("rb") as file:
                found[key] = credential(file.read(TRACKER_CREDENTIAL.value + 1))
        except FileNotFoundError:
            continue
        except (OSError, ValueError) as e:
            raise ConfigError(f"key {key} of Secret {place.secret}: {e}") from None
    if not found or ("username" in found) != ("password" in found):
        wanted = "token, or username and password" if "username" in keys else "token"
        raise ConfigError(f"the job's namespace has no Secret {place.secret} with the key {wanted}")
    return found


def credential(data: bytes) -> str:
    """Return a Secret's value without what editors add around it. Raises ValueError, which quotes none of it."""
    text = data.decode("utf-8-sig", errors="replace").strip()
    if not text or len(data) > TRACKER_CREDENTIAL.value or not text.isprintable() or "\ufffd" in text:
        raise ValueError(f"expected one line of UTF-8 text, of at most {TRACKER_CREDENTIAL.value} bytes")
    return text
