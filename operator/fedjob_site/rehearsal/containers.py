"""The containers of one rehearsal. The launcher's volumes and engines turn the operator's pods into commands."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import secrets
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import ServerConfig
from fedjob.api.quantity import number
from fedjob.api.v1alpha1.workflows.custom import file_of
from fedjob.base.environment import UNIX_SCHEME
from fedjob.base.files import make_folder
from fedjob.client.process.local_exit import stages_file
from fedjob.errors import ConfigError
from fedjob.jobfile.job_folder import walk
from fedjob.jobfile.machine_values import AUDIT_CLAIM, OUTPUTS_CLAIM, STATE_CLAIM
from fedjob.local.child import SERVER
from fedjob.local.containers import FOLDER, SiteInputs
from fedjob.local.log_tail import last_error_of
from fedjob.local.paths import SITES, SNAPSHOTS
from fedjob.local.run import Run
from fedjob.local.scripts import read_value
from fedjob.results.run_folder import JOB_FILE, RECORD
from fedjob.server import model_from_code
from fedjob.trust.policy.limits import accelerators
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.pod import literal
from fedjob_operator.controllers.sitejob.mirrors import mirrored

from ..config import FOLDER_PATTERN
from ..engines.engine import Bind, EngineError, Launch
from ..engines.programs import inherit_environment
from ..home import NAMESPACE
from ..launcher import supervisor
from ..launcher.machine import RELAY_SOCKET, TERMINATION_FILE, name_container
from ..launcher.pod_run import describe_launch
from ..launcher.pod_spec import GPU, PodSpec, Variable
from ..launcher.relay import Route
from ..launcher.volumes import MissingError, Volumes
from ..store.database import Database
from . import foreground, hints, pods
from .stage import Stage

log = logging.getLogger("fedjob.local")

_INITIAL: Final = "initial.model"  # no site has a dot in its name
_GRACE_SECONDS: Final = 3.0  # well below that of the local run, so that there is time to remove the container
_HIDDEN_FROM_SERVER: Final = (FOLDER, SITES, SNAPSHOTS, "logs")
_RUNNER_FILES: Final = (JOB_FILE, RECORD, "state/lock")
_SOCKET_PATH_BYTES: Final = 107


@dataclass
class Rehearsal:
    """Implements `Containers`."""

    run: Run
    stage: Stage
    is_assignment: bool = False
    _names: list[str] = field(default_factory=list)

    @property
    def server_socket(self) -> Path | None:
        """See `Containers.server_socket`."""
        return self.run.keys / "server.socket" / RELAY_SOCKET.name if file_of(self.run.job.spec.workflow) else None

    def prepare_site(self, site: SiteInputs) -> list[str]:
        """See `Containers.prepare_site`."""
        spec = pods.assign(self.run.job, site.name, self.run.uid, self.run.attempt)
        gpus = self._choose_gpus(spec, site)
        if not gpus:
            spec = pods.without_accelerators(spec)
        pod = pods.describe_client(spec, self._find_policy(site.name), site.defaults, site.outputs.name)
        if not self.stage.is_site:
            pod = _with_own_secrets(pod, spec)

        relay_folder, route_file = self._prepare_relay(site.name)
        keys = self.run.keys / site.name
        termination_file = self.run.keys / f"{site.name}.error"
        binds = [
            *_bind_data(spec, site.data),
            *self._bind_base(),
            *([Bind(self.run.inputs, names.INPUTS_MOUNT)] if spec.inputs else []),
            Bind(keys, names.TLS_FOLDER),
            Bind(relay_folder, str(RELAY_SOCKET.parent)),
            Bind(termination_file, TERMINATION_FILE, read_only=False),
            Bind(stages_file(keys), str(stages_file(Path(names.TLS_FOLDER))), read_only=False),
        ]
        launch = self._describe(site.name, pod, binds, site.outputs.parent)
        before = [["touch", str(termination_file)]]
        return self._plan(site.name, replace(launch, gpus=gpus), route_file=route_file, before=before)

    def prepare_server(self, config: ServerConfig) -> list[str]:
        """See `Containers.prepare_server`."""
        assert self.server_socket is not None
        if len(os.fsencode(self.server_socket)) > _SOCKET_PATH_BYTES:
            raise ConfigError(f"{self.run.keys.parent}: too long a path for a socket; set TMPDIR to a shorter one")
        make_folder(self.server_socket.parent)
        binds = [
            *self._bind_run_folder(),
            Bind(config.tls, names.TLS_FOLDER),
            Bind(self.server_socket.parent, str(RELAY_SOCKET.parent), read_only=False),
        ]
        inside = {
            "listen": f"{UNIX_SCHEME}{RELAY_SOCKET}",
            "tls": Path(names.TLS_FOLDER),
            "run": Path(names.STATE_FOLDER),
            "state": Path(names.STATE_FOLDER, "state"),
        }
        if config.initial is not None:
            binds += _bind_initial_model(config.initial)
            inside["initial"] = Path(names.FIRST_FOLDER, config.initial.name)
        launch = self._describe(SERVER, pods.describe_server(config.model_copy(update=inside)), binds)
        return self._plan(SERVER, launch, after=_list_link_removal(self.run.folder))

    def make_initial_model(self, target: Path) -> None:
        """See `Containers.make_initial_model`."""
        folder = self.run.folder / FOLDER / _INITIAL / f"attempt-{self.run.attempt}"
        make_folder(folder)
        pod = pods.describe_initial_model(self.run.job, self.run.uid)
        launch = self._describe(_INITIAL, pod, [Bind(folder, names.FIRST_FOLDER, read_only=False)])
        if code := _run_to_end(self._plan(_INITIAL, launch), self.run.job.spec.start_deadline_seconds):
            error = last_error_of(self._name_log(_INITIAL)) or f"exit code {code}"
            why = "; ".join(filter(None, [error, self.explain(error)]))
            raise ConfigError(why if "spec.model.initial" in why else f"spec.model.initial.object: {why}")
        model_from_code.copy(folder / target.name, target)
        (folder / target.name).unlink()

    def explain(self, error: str) -> str:
        """See `Containers.explain`."""
        spec = self.run.job.spec
        has_own_folder = spec.trainer.files and not self.is_assignment
        unsent = [name for name in walk(self.run.source) if name not in spec.trainer.files] if has_own_folder else []
        return hints.explain(error, self._name_image(spec.sites[0].name), unsent, has_data=bool(self.run.data))

    def close(self) -> None:
        """See `Containers.close`."""
        for name in self._names:
            try:
                asyncio.run(self.stage.engine.remove(name))
            except EngineError as e:
                log.warning("cannot remove the container %s: %s", name, e)

    def _choose_gpus(self, spec: SiteJobSpec, site: SiteInputs) -> tuple[str, ...]:
        available = self.stage.config.file.gpus if self.stage.is_site else site.gpus
        count = int(number(spec.trainer.resources.limits.get(GPU, "0")))
        if 0 < count <= len(available):
            return available[:count]
        if wanted := accelerators(spec.trainer):
            log.warning("%s: not enough %s available; rehearsing on the CPU", site.name, " or ".join(wanted))
        return ()

    def _find_policy(self, site: str) -> PolicySpec:
        given = self.run.policies.get(site)
        return pods.adapt_policy(given.spec if given else None)

    def _name_image(self, process: str) -> str:
        """The hub's containers get the image of the first site."""
        sites = [site.name for site in self.run.job.spec.sites]
        site = process if process in sites else sites[0]
        spec = pods.assign(self.run.job, site, self.run.uid, self.run.attempt)
        return mirrored(spec.trainer.image, self._find_policy(site).pods.image_mirrors)[0]

    def _prepare_relay(self, site: str) -> tuple[Path, str]:
        """Return the folder of the socket that leads to the server, and the file of its route."""
        if self.server_socket is not None:  # no relay: it would follow a link that the workflow has put there
            return self.server_socket.parent, ""
        private = self._name_private_folder(site)
        folder = (private / supervisor.SOCKET_FILE).parent
        make_folder(folder)
        route_file = private / "route.json"
        route_file.write_bytes(Route(self.run.address_for(site)).to_json())
        return folder, str(route_file)

    def _bind_base(self) -> list[Bind]:
        """Return only the files that a site would get. Each has its own mount, as it may be a link."""
        base = self.run.base
        if base is None:
            return []
        mount_points = self.run.keys / "base.model"
        binds = [Bind(mount_points, names.BASE_MOUNT)]
        for name in base.bundle.names:
            make_folder((mount_points / name).parent)
            (mount_points / name).touch()
            binds.append(Bind((base.folder / name).resolve(), f"{names.BASE_MOUNT}/{name}"))
        return binds

    def _bind_run_folder(self) -> list[Bind]:
        """Return the server's volume. It can replace no mount point, and so nothing that the runner writes through."""
        binds = [
            Bind(self.run.folder, names.STATE_FOLDER, read_only=False),
            Bind(self.run.folder / "state", f"{names.STATE_FOLDER}/state", read_only=False),
            *(Bind(self.run.folder / name, f"{names.STATE_FOLDER}/{name}") for name in _RUNNER_FILES),
        ]
        for name in _HIDDEN_FROM_SERVER:
            cover = self.run.folder / FOLDER / SERVER / name
            make_folder(cover)
            binds.append(Bind(cover, f"{names.STATE_FOLDER}/{name}", read_only=False))
        return binds

    def _describe(self, process: str, pod: pods.Pod, given: list[Bind], outputs: Path | None = None) -> Launch:
        """Create the volumes of a pod, and return its container. given: replace the pod's mounts at their paths."""
        _check_paths([self.run.folder, self.run.keys, *(bind.source for bind in given)])
        image = self.stage.provide_image(self._name_image(process))
        name = name_container(f"rehearsal-{secrets.token_hex(8)}")
        self._names.append(name)

        own = self.run.folder / FOLDER / process
        claims = {STATE_CLAIM: own / "state", AUDIT_CLAIM: own / "audit", OUTPUTS_CLAIM: outputs or own / "outputs"}
        config = replace(self.stage.config, policy=self._find_policy(process), claims=claims)
        taken = {bind.target for bind in given}
        mounts = tuple(mount for mount in pod.spec.container.volume_mounts if mount.mount_path not in taken)
        spec = _change_container(pod.spec, {"volume_mounts": mounts})
        with contextlib.closing(Database(Path(":memory:"))) as database:
            metadata = {"name": pod.config_map["metadata"]["name"], "namespace": NAMESPACE}
            database.create({**pod.config_map, "metadata": metadata})
            volumes = Volumes(config, database)
            try:
                binds = volumes.bind(spec, self._name_private_folder(process) / "volumes", own, {})
                return describe_launch(name, spec, image, [*binds, *given], volumes)
            except MissingError as e:
                raise ConfigError(f"cannot start the container of {process}: {e}") from e

    def _plan(
        self,
        process: str,
        launch: Launch,
        *,
        route_file: str = "",
        before: Sequence[list[str]] = (),
        after: Sequence[list[str]] = (),
    ) -> list[str]:
        """Return the command that runs a container. Each start gets an empty /tmp, as a new pod does."""
        private = self._name_private_folder(process)
        make_folder(private)
        invocation = self.stage.engine.describe(launch, private)
        invocation.write_files()
        orders = supervisor.Orders(
            arguments=list(invocation.arguments),
            environment={**inherit_environment(), **invocation.variables},
            kill=list(invocation.kill),
            grace_seconds=_GRACE_SECONDS,
            log=str(self._name_log(process)),
            route_file=route_file,
        )
        scratch = next(str(bind.source) for bind in launch.binds if bind.target == names.SCRATCH_FOLDER)
        cleanup = [["chmod", "-R", "u+rwX", scratch], ["find", scratch, "-mindepth", "1", "-delete"]]
        if invocation.kill:  # else the container is a child process, of which nothing remains
            cleanup.insert(0, [invocation.kill[0], "rm", "--force", "--volumes", launch.name])
        return foreground.write_plan(foreground.Plan(orders, [*cleanup, *before], [*cleanup, *after]), private)

    def _name_private_folder(self, process: str) -> Path:
        """Beside the keys, as the variables of a container may be secrets."""
        return self.run.keys / f"{process}.pod"

    def _name_log(self, process: str) -> Path:
        return self.run.folder / "logs" / f"{process}.log"


def _with_own_secrets(pod: pods.Pod, spec: SiteJobSpec) -> pods.Pod:
    """Take the values of a site's Secrets and ConfigMaps from the environment, as any local run does."""
    own = {
        each.name: Variable(name=each.name, value=literal(read_value(each, inherit_environment())))
        for each in spec.trainer.env
        if each.value_from
    }
    variables = tuple(own.get(each.name, each) for each in pod.spec.container.env)
    return replace(pod, spec=_change_container(pod.spec, {"env": variables}))


def _change_container(spec: PodSpec, fields: Mapping[str, object]) -> PodSpec:
    return spec.model_copy(update={"containers": (spec.container.model_copy(update=fields),)})


def _bind_data(spec: SiteJobSpec, folder: Path | None) -> list[Bind]:
    if folder is None:
        return []
    if spec.query is not None:
        return [Bind(folder.parent, names.DATA_FOLDER)]  # that of the snapshot's file
    if not folder.is_dir():
        raise ConfigError(f"--data {spec.data}={folder}: a site mounts a folder; name the folder that has this file")
    return [Bind(folder, names.DATA_FOLDER)]


def _bind_initial_model(file: Path) -> list[Bind]:
    files = filter(Path.exists, (file, file.with_name("adapter_config.json")))
    return [Bind(each, f"{names.FIRST_FOLDER}/{each.name}") for each in files]


def _check_paths(paths: Sequence[Path]) -> None:
    for path in paths:
        if not re.fullmatch(FOLDER_PATTERN, str(path)):
            raise ConfigError(f'{path}: engines cannot mount a path with any of , : " % \\; use another folder')


def _list_link_removal(run_folder: Path) -> list[list[str]]:
    """Return commands that delete the links and pipes which a workflow has left, before the report reads its files."""
    hidden = [word for name in _HIDDEN_FROM_SERVER for word in ("-samefile", str(run_folder / name), "-prune", "-o")]
    special = ["!", "-type", "f", "!", "-type", "d", "-exec", "rm", "-f", "{}", "+"]
    return [["chmod", "-R", "u+rwX", str(run_folder)], ["find", str(run_folder), *hidden, *special]]


def _run_to_end(command: list[str], seconds: int) -> int:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True) as process:
        try:
            return process.wait(seconds)
        except subprocess.TimeoutExpired:
            why = f"not created within {seconds} s (spec.startDeadlineSeconds)"
            raise ConfigError(f"spec.model.initial.object: {why}") from None
        finally:
            process.terminate()
            process.wait()
