"""Every command that a remedy or a page on alerts prints works, for a job with default values.

A new command is collected by itself. If it changes something, it needs a step below that checks its effect.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from e2e.conftest import install
from e2e.control_plane.operator.cli.conftest import COMPLETE, place
from e2e.control_plane.operator.cli.test_results import Hands, volume  # noqa: F401 - a fixture
from e2e.control_plane.operator.conftest import Kubelet, TheJob
from e2e.control_plane.operator.test_acceptance import accepted
from fedjob.api.v1alpha1.retention import CLAIM_UID_ANNOTATION
from fedjob.server.state import checkpoint
from fedjob.transport.objects.tensor_file import file_digest, open_tensor_file, read_values, write_values
from fedjob_operator import names
from fedjob_operator.controllers.audit import archive_job
from harness.kubernetes import remedies
from harness.kubernetes.chart_operator import Replica
from harness.kubernetes.control_plane import ADMIN, ControlPlane, control_plane
from harness.kubernetes.fake_kubelet import KubeletPort, add_node, bind
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import PATIENCE_SECONDS, Kube, until

HUB, TEAM, SITE, REMOTE, KEY = "fedjob-system", "team-a", "fedjob", "far", "ab" * 32
NODE = TEAM  # `place` binds a pod to the node that is named like a namespace
JOB = {"workflow": {"rounds": 3}, "trainer": {"files": {"train.py": "print()"}}, "sites": [{"name": "hospital-a"}]}
_NAME_ONLY = r"^(?!fedjob (get|site list))(kubectl|helm|fedjob)( hub| image| policy| site)? [a-z]+( --?[a-z-]+| yaml)*$"  # `kubectl drain`
_READS = (
    r"^(kubectl (-n \S+ )?(get|describe|logs|auth whoami|config get-contexts)|helm (-n \S+ )?(status|list|history|get)"
    r"|fedjob (get|status|logs|report|manifest|site list|audit show))\b(?!.*--wait)"
)
_WATCHES = re.compile(r" (-w|--watch|-f)$")


@dataclass
class State:
    """What a server's checkpoint has."""

    round: int
    model: Any


@dataclass
class Installation:
    """A hub, a site and a running job under the names that the pages use. left: commands that have not run yet."""

    plane: ControlPlane
    admin: Kube
    folder: Path
    job: TheJob
    cli: Path
    left: dict[str, str] = field(default_factory=remedies.collected)
    failed: list[BaseException] = field(default_factory=list)

    def filled(self, command: str) -> str:
        """Return a command with values for its placeholders."""
        of_a_remote_site = re.search(r"site invite|site approve .*(KEY|key)", command)
        site = REMOTE if of_a_remote_site else "hospital-a"
        space = HUB if re.search(f"{HUB}|fedjob site|get pods$|rollout", command) else TEAM
        pods = sorted(pod["metadata"]["name"] for pod in Kubelet(self.admin, space).live(names.SERVER) or self.admin.list(names.POD, space))  # fmt: skip
        values = {
            r"\{(code.site)\}|\bSITE\b": site,
            r"\{((self\.)?name|job\['metadata'\]\['name'\])\}|\b(NAME|JOB)\b": site
            if "fedjob site" in command
            else "digits",
            r"\{(cluster\.|self\.)?namespace\}|\bNAMESPACE\b": space,
            r"\{_place\(cluster\)\}": "",
            r"\{key(s\[0\])?\}|\bKEY\b": KEY,
            r"\bNODE\b": NODE,
            r"\bDIR\b": "events",
            r"submit FILE\b": "submit job.yaml",
            r"\bPOD\b|\{holder\}": pods[0] if pods else "",
            r"fj-digits-0a1b2c3d": names.base("digits", (self.job.raw or {"metadata": {"uid": ""}})["metadata"]["uid"]),
        }
        for pattern, value in values.items():
            command = re.sub(pattern, value, command)
        assert not re.search(r"\{[a-z_]|(?<![=,] )\b[A-Z]{3,}\b(?![:=])", command), (
            f"{command}: give its placeholder a value"
        )
        return command

    def run(self, command: str, source: str = "") -> str:
        """Run a command in a shell, and return its output. One that watches is stopped at its first line."""
        # The command line knows the namespace, so what it prints must not rely on that of the context.
        context = "default" if source.endswith(".py") else TEAM
        path = f"{self.cli.parent}:{self.plane.binaries}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "HOME": str(self.folder), "KUBECONFIG": str(self.folder / context)}
        line = self.filled(command)
        with subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", line], cwd=self.folder, env=environment, text=True, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        ) as process:  # fmt: skip
            try:
                if _WATCHES.search(line) and (first := process.stdout.readline()):
                    return first
                out, err = process.communicate(timeout=PATIENCE_SECONDS)
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
        assert process.returncode == 0, f"{source}: {line}\n{out}{err}"
        assert out.strip(), f"{source}: {line} shows nothing\n{err}"
        return out

    def each(self, pattern: str) -> Iterator[Callable[..., str]]:
        """Yield a function that runs it for each command that matches. It takes further arguments of the command."""
        for command in [command for command in self.left if re.search(pattern, command)]:
            source = self.left.pop(command)
            yield lambda more="", command=command, source=source: self.run(command + more, source)

    def all(self, pattern: str, more: str = "") -> None:
        """Run the commands that match, two at a time, and note those that fail."""
        with ThreadPoolExecutor(2) as pool:
            self.failed += filter(
                None, [done.exception() for done in [pool.submit(run, more) for run in self.each(pattern)]]
            )

    def site(self, name: str) -> Any:
        """Return the spec of a FederatedSite."""
        return self.admin.get(names.FEDERATED_SITE, HUB, name)["spec"]

    def node(self) -> Any:
        """Return the spec of the node."""
        return self.admin.call("GET", f"/api/v1/nodes/{NODE}")["spec"]


@pytest.fixture
def own_plane() -> Iterator[ControlPlane]:
    with control_plane(Path(os.environ["FEDJOB_CONTROL_PLANE"])) as plane:
        yield plane


@pytest.fixture
def node(own_plane: ControlPlane) -> Iterator[KubeletPort]:
    port = KubeletPort()
    port.start(own_plane.folder / "server.crt", own_plane.folder / "server.key")
    add_node(own_plane.user(ADMIN), NODE, port.port)
    yield port
    port.stop()


@pytest.fixture
def there(own_plane: ControlPlane, helm: Helm, node: KubeletPort, cli: Path, tmp_path: Path) -> Iterator[Installation]:
    admin, installer = own_plane.user(ADMIN), Helm(helm.binary, helm.folder, own_plane.kubeconfig(ADMIN))
    for space in (HUB, TEAM, SITE):
        admin.call("POST", "/api/v1/namespaces", {"metadata": {"name": space}})
    values = (
        f"rbac.namespaces={{{TEAM},{SITE}}},gateway.address=hub.example.com:443,image.registry=registry.example.com"
    )
    installer.run("install", "fedjob", str(ROOT / "charts" / "fedjob"), "-n", HUB, "--set", values)
    replica = Replica(own_plane, admin, HUB, tmp_path / "operator.log")
    try:
        made = Installation(own_plane, admin, tmp_path, TheJob(admin, TEAM, "digits"), cli)
        _prepare(made, installer)
        _start_pods(made, node)
        yield made
    finally:
        replica.process.kill()
        replica.process.wait(10)


def _prepare(there: Installation, installer: Helm) -> None:
    """Create files, the site and the job. The site runs jobs as a local one, and has the objects of a remote one."""
    admin, config = there.admin, yaml.safe_load(there.plane.kubeconfig(ADMIN).read_text())
    for context in ("default", TEAM):
        config["contexts"][0]["context"]["namespace"] = context
        (there.folder / context).write_text(yaml.safe_dump(config))
    (there.folder / "crds").symlink_to(ROOT / "crds")
    document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": "other"}}
    (there.folder / "job.yaml").write_text(yaml.safe_dump({**document, "spec": {**JOB, "suspend": True}}))
    default = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    storage = {"metadata": default, "provisioner": "example.com/disks", "allowVolumeExpansion": True}
    admin.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)
    admin.create(names.LIMIT_RANGE, TEAM, "large", spec={"limits": [{"type": "Pod", "min": {"cpu": "1m"}}]})
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    queue = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Workload", "plural": "workloads"}}
    install(
        admin, {"metadata": {"name": "workloads.example.com"}, "spec": {**queue, "versions": [version]}}
    )  # for Kueue's
    admin.create(names.Kind("Workload", "example.com", "v1", "workloads"), TEAM, "waiting")
    (there.folder / "code").write_text(there.run(f"fedjob site invite {REMOTE}"))
    rule = {"name": "all", "images": [{"repository": "registry.example.com/fedjob-runtime"}], "inlineCode": "Allow", "approval": "Automatic"}  # fmt: skip
    (there.folder / "site.yaml").write_text(yaml.safe_dump({"policy": {"rules": [rule]}}))
    given = ("-f", str(there.folder / "site.yaml"), "--set-file", f"joinCode={there.folder / 'code'}")
    image = ("--set", "operator.image.registry=registry.example.com")
    installer.run("install", "site", str(ROOT / "charts" / "fedjob-site"), "-n", SITE, *given, *image)
    idle = {"restartPolicy": "Never", "containers": [{"name": "archive", "image": "archive"}]}
    for space in (SITE, TEAM):  # as while an audit log is archived; one page relies on the context's namespace
        admin.create(names.JOB, space, archive_job.NAME, spec={"suspend": True, "template": {"spec": idle}})
    admin.create(names.LEASE, SITE, names.OPERATOR_LEASE, spec={})
    local = {"approved": True, "allowedNamespaces": [TEAM], "local": {"namespace": SITE}}
    admin.create(names.FEDERATED_SITE, HUB, "hospital-a", spec=local)
    admin.create(names.FEDERATED_JOB, TEAM, "digits", spec=JOB)


def _start_pods(there: Installation, node: KubeletPort) -> None:
    admin = there.admin
    for space, role in ((TEAM, names.SERVER), (SITE, names.CLIENT)):
        until(f"the {role}'s pod", lambda space=space, role=role: Kubelet(admin, space).live(role))
        for pod in [*admin.list(names.POD, space), *(admin.list(names.POD, HUB) if space == TEAM else ())]:
            container = pod["spec"]["containers"][0]["name"]
            place(admin, NODE, pod, container)
            node.write(pod["metadata"]["name"], container, "started")
    entry = until(
        "an audit entry", lambda: re.search(r'^.*"audit":.*}$', (there.folder / "operator.log").read_text(), re.M)
    )
    node.write(there.filled("POD"), names.SERVER, entry[0])  # a client's log has the same format
    there.job.wait("ServerReady", "True", "Ready")
    there.job.report()
    (claim,) = admin.list(names.VOLUME_CLAIM, TEAM)
    owner = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
    disk = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks",
            "claimRef": owner, "csi": {"driver": "example.com", "volumeHandle": "a"}}  # fmt: skip
    admin.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": "disk"}, "spec": disk})
    admin.patch(names.VOLUME_CLAIM, TEAM, owner["name"], {"spec": {"volumeName": "disk"}})
    until("the claim to be bound", lambda: admin.list(names.VOLUME_CLAIM, TEAM)[0]["status"]["phase"] == "Bound")


def _change_the_job(there: Installation) -> None:
    admin, job = there.admin, there.job
    for run in there.each(r'patch .*"size": "100Gi"'):
        run()
        until("the claim to grow", lambda: "100Gi" in str(admin.list(names.VOLUME_CLAIM, TEAM)[0]["spec"]))
    pauses, resumes = (
        there.each(r'"suspend": true|fedjob suspend'),
        there.each(r'"suspend": false|fedjob resume(?!.*--(adopt|start-over))'),
    )
    for runs, suspended in ((pauses, True), (resumes, False)):
        for run in runs:
            job.edit(suspend=not suspended)
            run()
            assert job.raw["spec"]["suspend"] is suspended
            job.wait("Admitted", *(("False", "Suspending") if suspended else ("True", "Admitted")))
    for run in there.each(r'patch .*"resources"'):
        job.edit(suspend=True)  # as good as being stuck, which `test_namespace_rules` tries
        run()
        assert job.raw["spec"]["server"]["resources"]
        job.edit(suspend=False)
    for run in there.each(r"fedjob submit .*--resume"):
        there.run("fedjob submit job.yaml")
        run()
        assert not TheJob(admin, TEAM, "other").raw["spec"]["suspend"]
        admin.delete(names.FEDERATED_JOB, TEAM, "other")
        until("its SiteJob to go", lambda: len(admin.list(names.SITE_JOB, SITE)) == 1)
        until(
            "its pods to go", lambda: Kubelet(admin, TEAM).bury() or len(Kubelet(admin, TEAM).live(names.SERVER)) == 1
        )
    for run in there.each(r"fedjob submit"):
        run()
        admin.delete(names.FEDERATED_JOB, TEAM, "other")


def _stop_the_script(there: Installation) -> None:
    selector = f"{names.JOB_LABEL}=digits,{names.ROLE_LABEL}={names.CLIENT}"
    for command in [command for command in there.left if "delete jobs" in command]:
        (before,) = there.admin.list(names.JOB, SITE, selector)
        filled = command.replace("{namespace}", SITE).replace("{shlex.quote(selector)}", selector)
        there.run(filled, there.left.pop(command))
        assert before["metadata"]["uid"] not in str(there.admin.list(names.JOB, SITE, selector))


def _upload_a_model(there: Installation) -> None:
    file, job = write_values(there.folder / "start.safetensors", {"w": np.ones(3)}), TheJob(there.admin, TEAM, "tuned")
    spec = {**JOB, "suspend": True, "model": {"initial": {"path": file.path.name}}}
    there.admin.create(names.FEDERATED_JOB, TEAM, job.name, spec=spec)
    with Hands(there.admin, TEAM, "writer"):
        for command in [command for command in there.left if "fedjob upload" in command]:
            there.run(command.replace("JOB FILE", f"{job.name} {file.path.name}"), there.left.pop(command))
    assert until("the model", lambda: job.raw["status"].get("initialModel"))["digest"] == file.digest
    there.admin.delete(names.FEDERATED_JOB, TEAM, job.name)


def _approve_a_job(there: Installation) -> None:
    admin = there.admin
    (rule,) = admin.get(names.SITE_POLICY, SITE, "default")["spec"]["rules"]
    admin.patch(names.SITE_POLICY, SITE, "default", {"spec": {"rules": [{**rule, "approval": "Manual"}]}})
    admin.create(names.FEDERATED_JOB, TEAM, "asks", spec={**JOB, "suspend": True})

    def verdict() -> Any:
        found = admin.list(names.SITE_JOB, SITE, f"{names.JOB_LABEL}=asks")
        return (accepted(found[0]) or {}).get("reason") if found else None

    until("the question", lambda: verdict() == "NeedsApproval")
    for run in there.each(r"fedjob approvals"):
        assert "asks" in run()
    digest = json.loads(there.run(f"fedjob approvals asks -n {SITE} -o json"))["digest"]
    for command in [command for command in there.left if command.startswith("fedjob approve ")]:
        there.run(f"{command.replace('JOB', 'asks')} -n {SITE} --digest {digest}", there.left.pop(command))
        assert verdict() == "Accepted"
    admin.delete(names.FEDERATED_JOB, TEAM, "asks")
    admin.patch(names.SITE_POLICY, SITE, "default", {"spec": {"rules": [rule]}})


def _create_the_job_again(there: Installation) -> None:
    for option, is_complete in (("--adopt", True), ("--start-over", False)):
        for run in there.each(rf"fedjob resume .*{option}"):
            there.plane.kubectl("delete", "federatedjob", "digits", "-n", TEAM, "--cascade=orphan")
            for list_results in there.each(r"fedjob results list"):
                assert "digits" in list_results()
            # Only a restored claim holds up a new job.
            there.plane.kubectl("annotate", "pvc", "--all", "-n", TEAM, "--overwrite", f"{CLAIM_UID_ANNOTATION}=lost")
            there.admin.create(names.FEDERATED_JOB, TEAM, "digits", spec=JOB)
            there.job.wait("Accepted", "False", "EarlierVolumeFound")
            run()
            there.job.wait("Accepted", "True", "Accepted")
            assert (there.job.condition("Complete")[0] == "True") is is_complete


def _change_sites(there: Installation) -> None:
    admin = there.admin
    for run in there.each(r"fedjob site invite"):
        before = there.site(REMOTE)["remote"]["invitation"]
        run()
        assert there.site(REMOTE)["remote"]["invitation"] != before
    for run in there.each(r"fedjob site approve .*(KEY|key)"):
        admin.patch(names.FEDERATED_SITE, HUB, REMOTE, {"spec": {"approved": False}})
        admin.patch(names.FEDERATED_SITE, HUB, REMOTE, {"status": {"enrolment": {"requestedKey": KEY}}}, "/status")
        run()
        assert (there.site(REMOTE)["approved"], there.site(REMOTE)["remote"]["approvedKey"]) == (True, KEY)
    for run in there.each(r"fedjob site approve"):
        admin.patch(names.FEDERATED_SITE, HUB, "hospital-a", {"spec": {"approved": False}})
        run()
        assert there.site("hospital-a")["approved"]
    for run in there.each(r"kubectl apply .*crds/"):
        assert "applied" in run()


def _test_the_chart(there: Installation, node: KubeletPort) -> None:
    with ThreadPoolExecutor(1) as pool:
        for run in there.each(r"helm .*\btest\b"):
            done = pool.submit(run)
            pod = until("the test's pod", lambda: there.admin.get(names.POD, HUB, "fedjob-test"))
            node.write("fedjob-test", "check", "all is well")
            bind(there.admin, pod, NODE)
            Kubelet(there.admin, HUB).end(pod, 0)
            assert done.result().count("all is well") == 1


def _end_the_job(there: Installation, model: Path) -> None:
    admin, kubelet = there.admin, Kubelet(there.admin, TEAM)
    made, folder = write_values(there.folder / "3", {"w": np.ones(3)}), model.parents[1] / "state" / "checkpoint"
    checkpoint.save(folder, State(3, open_tensor_file(made.path, made.digest)), 0.0)
    checkpoint.make_durable(folder)
    with Hands(admin, TEAM):
        for run in there.each(r"fedjob download .*--checkpoint"):
            assert list(read_values(there.folder / run().strip())["w"]) == [1, 1, 1]
        kubelet.end(kubelet.live(names.SERVER)[0], 0, COMPLETE)
        there.job.wait("Complete", "True", "RoundsCompleted")
        there.all(r"fedjob status .*--wait")
        for run in there.each(r"fedjob download"):
            assert file_digest(there.folder / run().strip()) == file_digest(model)
        for run in there.each(r"fedjob track .*--tensorboard"):
            run()
            assert list((there.folder / "events").rglob("*tfevents*"))
        for run in there.each(r"fedjob track"):
            run(" --tensorboard more")
            assert list((there.folder / "more").rglob("*tfevents*"))


def _lose_the_node(there: Installation) -> None:
    admin = there.admin
    for run in there.each(r"delete pod POD"):
        name = there.filled("POD")
        run()
        assert admin.get(names.POD, TEAM, name) is None
    for run in there.each(r"fedjob cancel"):
        run(" --yes")
        until("the job to be gone", lambda: there.job.raw is None)
    for space in (HUB, SITE):  # on the only node, their disruption budgets would hold the drain for ever
        admin.call("DELETE", names.DISRUPTION_BUDGET.path(space))
    with ThreadPoolExecutor(1) as pool:
        for run in there.each(r"kubectl drain NODE"):
            done = pool.submit(run)
            until("the drain", lambda done=done: [Kubelet(admin, space).bury() for space in (HUB, TEAM, SITE)] and done.done())  # fmt: skip
            assert "drained" in done.result()
            assert there.node()["unschedulable"]
    for run in there.each(r"kubectl uncordon"):
        run()
        assert not there.node().get("unschedulable")
    for run in there.each(r"kubectl taint"):
        run()
        assert "node.kubernetes.io/out-of-service" in str(there.node()["taints"])
    for run in there.each(r"kubectl delete node"):
        run()
        assert admin.call("GET", "/api/v1/nodes")["items"] == []


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_every_command_of_a_remedy_works(there: Installation, node: KubeletPort, volume: Path) -> None:  # noqa: F811
    assert len(there.left) > 50
    there.all(_NAME_ONLY, " --help")
    there.all(_READS)
    assert not there.failed, "\n".join(map(str, there.failed))
    _stop_the_script(there)
    _change_the_job(there)
    _test_the_chart(there, node)
    for run in there.each(r"kubectl .*rollout status"):
        assert "successfully" in run()
    _end_the_job(there, volume / "run" / "model.safetensors")
    _upload_a_model(there)
    _approve_a_job(there)
    _create_the_job_again(there)
    _change_sites(there)
    _lose_the_node(there)
    assert there.left == {}, "add a step that runs these commands and checks their effect"
