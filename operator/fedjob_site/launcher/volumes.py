"""The volumes and variables of a pod, as folders and values of this machine."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from fedjob.base.files import atomic_write, make_folder
from fedjob_operator import names

from ..config import Config, Folder
from ..engines.engine import Bind
from ..folders import make_below
from ..home import NAMESPACE
from ..store.database import Database
from .pod_spec import ClaimVolume, ConfigMapVolume, KeyReference, Mount, PodSpec, Variable, Volume, unescape

_LOOPBACK = "127.0.0.1"


class MissingError(Exception):
    """A pod cannot start until something appears. The hub reads the message, so it has no path of the machine."""

    def __init__(self, message: str, reason: str = "CreateContainerConfigError") -> None:
        super().__init__(message)
        self.reason = reason


@dataclass(frozen=True)
class Volumes:
    """Provides what pods mount. Its methods raise MissingError, OSError and ApiError."""

    config: Config
    database: Database

    def bind(self, spec: PodSpec, files: Path, scratch: Path, data: Mapping[str, Path]) -> list[Bind]:
        """Create the folders of a pod, and return its mounts.

        files: for the content of ConfigMaps and Secrets. scratch: for its empty folders.
        data: from `DataFolders.locate`.
        """
        self.write_files(spec, files)
        volumes = {volume.name: volume for volume in spec.volumes}
        binds = []
        for mount in spec.container.volume_mounts:
            volume = volumes[mount.name]
            if mount.mount_path in data:
                binds.append(Bind(data[mount.mount_path], mount.mount_path))
            elif volume.persistent_volume_claim is not None:
                binds.append(self._bind_own_claim(volume.persistent_volume_claim, mount))
            elif volume.empty_dir is None:
                binds.append(Bind(files / volume.name, mount.mount_path))
            elif volume.empty_dir.medium is None:  # the engine provides /dev/shm
                make_folder(scratch, 0o700)
                folder = make_below(scratch, f"{volume.name}/{mount.sub_path}")
                binds.append(Bind(folder, mount.mount_path, mount.read_only))
        return sorted(binds, key=lambda bind: bind.target)

    def write_files(self, spec: PodSpec, files: Path) -> None:
        """Bring the files of a pod's ConfigMaps and Secrets up to date, as certificates are renewed while it runs."""
        mounted = {mount.name for mount in spec.container.volume_mounts}
        for volume in spec.volumes:
            if volume.name in mounted and (content := self._read_content(volume)) is not None:
                _write_folder(files / volume.name, content)

    def resolve(self, variables: Sequence[Variable]) -> dict[str, str]:
        """Return the values of a container's variables."""
        return {variable.name: self._resolve(variable) for variable in variables}

    def _bind_own_claim(self, claim: ClaimVolume, mount: Mount) -> Bind:
        top = self.config.own_claims[claim.claim_name]
        make_folder(top, 0o700)
        return Bind(make_below(top, mount.sub_path), mount.mount_path, mount.read_only)

    def _read_content(self, volume: Volume) -> Mapping[str, bytes] | None:
        """Return the files of a ConfigMap or a Secret by their paths; None for another volume."""
        if volume.secret is not None:
            secret = self.database.get(names.SECRET.name, NAMESPACE, volume.secret.secret_name)
            if secret is None:
                raise MissingError(f'secret "{volume.secret.secret_name}" not found')
            return {key: base64.b64decode(value) for key, value in secret["data"].items()}
        return self._read_config_map(volume.config_map) if volume.config_map is not None else None

    def _read_config_map(self, source: ConfigMapVolume) -> dict[str, bytes]:
        stored = self.database.get(names.CONFIG_MAP.name, NAMESPACE, source.name)
        if stored is None and source.optional:
            return {}
        if stored is None:
            return {
                item.path: _read_key(
                    self.config.file.config_maps, "configmap", KeyReference(name=source.name, key=item.key)
                )
                for item in source.items
            }
        data = stored.get("data") or {}
        paths = {item.key: item.path for item in source.items} or {key: key for key in data}
        if missing := paths.keys() - data.keys():
            raise MissingError(f"couldn't find key {min(missing)} in ConfigMap {source.name}")
        return {path: data[key].encode() for key, path in paths.items()}

    def _resolve(self, variable: Variable) -> str:
        """Never reads the store, which has the site's keys."""
        source = variable.value_from
        if source is None:
            return unescape(variable.value)
        if source.secret_key_ref is not None:
            value = _read_key(self.config.file.secrets, "secret", source.secret_key_ref)
        elif source.config_map_key_ref is not None:
            value = _read_key(self.config.file.config_maps, "configmap", source.config_map_key_ref)
        else:
            return _LOOPBACK
        try:
            # Editors end a file with a line break, and some begin it with a byte order mark.
            text = value.decode("utf-8-sig").removesuffix("\n").removesuffix("\r")
        except UnicodeDecodeError:
            text = "\0"
        if "\0" in text:
            raise MissingError(f"the site's value for the variable {variable.name} is not text in UTF-8")
        return text


def _read_key(folders: Sequence[Folder], kind: str, reference: KeyReference) -> bytes:
    """Return a file of a folder in the site's settings. The messages are a kubelet's, which the controller knows."""
    folder = next((each for each in folders if each.name == reference.name), None)
    if folder is None:
        raise MissingError(f'{kind} "{reference.name}" not found')
    try:
        return Path(folder.path, reference.key).read_bytes()
    except OSError as e:
        raise MissingError(f"couldn't find key {reference.key} in {kind} {reference.name}: {e.strerror}") from e


def _write_folder(folder: Path, content: Mapping[str, bytes]) -> None:
    """Replace each changed file atomically. The folder stays, as a container has mounted it."""
    make_folder(folder, 0o700)
    for name, data in content.items():
        path = make_below(folder, name.rpartition("/")[0]) / name.rpartition("/")[2]
        with contextlib.suppress(FileNotFoundError):
            if path.read_bytes() == data:
                continue
        atomic_write(path, data, durable=False)
    for path in folder.rglob("*"):
        if path.is_file() and str(path.relative_to(folder)) not in content:
            path.unlink()
