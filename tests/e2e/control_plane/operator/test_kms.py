"""The CA's key in a real Vault: a new hub, its backup, rotations there and back, outages and wrong settings."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import os
import urllib.request
import uuid
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from fedjob.local.ports import reserve_port
from fedjob_operator import names, options
from fedjob_operator.ca import pki
from fedjob_operator.ca.keys import Keys
from fedjob_operator.ca.transit import KmsError, Transit
from fedjob_operator.settings import Ports
from harness.gateway import before_operator
from harness.kubernetes.control_plane import ControlPlane
from harness.kubernetes.kube import Kube, until
from harness.kubernetes.replica import Operator
from harness.kubernetes.vault import BINARY, Vault, running

from . import test_remote_sites as remote
from .conftest import SYSTEM, Kubelet
from .test_certificates import World

pytestmark = pytest.mark.skipif(not os.environ.get(BINARY), reason=f"needs {BINARY}=$(hack/vault)")
site_plane, new_site = remote.site_plane, remote.new_site  # fixtures

CA = (names.SECRET, SYSTEM, pki.SECRET_NAME)
SHORT = "--certificate-seconds=20"  # the operator then reads the CA's Secret every second


@pytest.fixture(scope="module")
def vault(plane: ControlPlane, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vault]:
    with running(tmp_path_factory.mktemp("vault"), plane) as made:
        yield made


@pytest.fixture
def start(admin: Kube, namespace: str, start_operator: Any) -> Iterator[Any]:
    """Start replicas of a hub without a CA. Afterwards, restore the CA of the other tests and remove all traces."""
    started: list[Operator] = []
    backup = admin.get(*CA)
    events = {event["metadata"]["name"] for event in admin.list(names.EVENT, SYSTEM)}
    restore(admin, None)

    def begin(*more: str, **how: Any) -> Operator:
        started.append(start_operator(*more, **how))
        return started[-1]

    yield begin
    for operator in started:
        operator.stop()
        operator.kill()
    restore(admin, backup)
    for site in admin.list(names.FEDERATED_SITE, SYSTEM):
        if site["spec"].get("allowedNamespaces") == [namespace]:
            admin.delete(names.FEDERATED_SITE, SYSTEM, site["metadata"]["name"])
    for name in {event["metadata"]["name"] for event in admin.list(names.EVENT, SYSTEM)} - events:
        admin.delete(names.EVENT, SYSTEM, name)


def restore(admin: Kube, backup: Any) -> None:
    """Replace the CA's Secret by a backup; None deletes it."""
    if admin.get(*CA):
        admin.delete(*CA)
    if backup:
        metadata = {key: backup["metadata"].get(key) for key in ("labels", "annotations")}
        admin.create(*CA, metadata=metadata, type=backup["type"], data=backup["data"])


def stored(admin: Kube) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in admin.get(*CA)["data"].items()}


def ask(admin: Kube) -> None:
    admin.patch(*CA, {"metadata": {"annotations": {names.ROTATE_ANNOTATION: str(uuid.uuid4())}}})


def skip_wait(admin: Kube) -> None:
    """Once all certificates follow a step of a rotation, spare the wait for the older ones to expire."""
    until("all to follow", lambda: names.FOLLOWED_ANNOTATION in admin.get(*CA)["metadata"]["annotations"])
    admin.patch(*CA, {"metadata": {"annotations": {names.FOLLOWED_ANNOTATION: "2020-01-01T00:00:00Z"}}})


def is_ready(operator: Operator) -> bool:
    with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{operator.metrics}/readyz", None, 10):
        return True
    return False


def check_trust(world: World) -> None:
    """Wait until a job has the current trust bundle. Then check its handshakes, and a report to the hub."""
    pods, bundle = (world.server, *world.clients), stored(world.kube)["ca.crt"].encode()
    until("the job's certificates", lambda: {pod.look().ca_pem for pod in pods} == {bundle})
    world.moment()
    assert world.handshakes


@pytest.mark.nightly
def test_a_hub_moves_to_the_kms_and_back(
    vault: Vault, start: Any, admin: Kube, submit: Any, kubelet: Kubelet, tmp_path: Path
) -> None:
    operator, job = start(SHORT), submit()
    kubelet.run(names.SERVER, 1)
    kubelet.run(names.CLIENT, 2)

    def rotated() -> dict[str, str]:
        ask(admin)
        skip_wait(admin)
        until("the next CA to sign", lambda: "previous.crt" in stored(admin))
        skip_wait(admin)
        until("the previous CA to go", lambda: "previous.crt" not in stored(admin))
        check_trust(World(admin, job, operator, tmp_path / "keys"))
        return stored(admin)

    operator.stop()
    operator = start(SHORT, *vault.options)
    assert "PRIVATE" not in str(rotated())
    operator.stop()
    operator = start(SHORT, *vault.options, "--kms-key=")
    back = rotated()
    assert back.keys() == {"tls.key", "tls.crt", "ca.crt"}
    assert "PRIVATE" in back["tls.key"]


def test_a_rotation_in_the_kms_takes_a_new_version_of_the_key(vault: Vault, start: Any, admin: Kube) -> None:
    start(SHORT, *vault.options)
    until("the CA", lambda: admin.get(*CA))
    first = stored(admin)["tls.kms"]
    ask(admin)
    skip_wait(admin)
    until("the next CA to sign", lambda: "previous.crt" in stored(admin))
    assert stored(admin)["tls.kms"] != first
    end = pki.from_secret(admin.get(*CA), "fedjob.local").current.certificate.not_valid_after_utc
    assert (end - datetime.now(UTC)).days == 5 * 365 - 1


def test_a_rotation_keeps_the_old_key_until_the_kms_signs(vault: Vault, start: Any, admin: Kube) -> None:
    restore(admin, pki.to_secret(pki.create("fedjob.local", datetime.now(UTC), timedelta(days=1)), SYSTEM))
    ask(admin)
    operator = start(SHORT, *vault.options)
    until("the next CA", lambda: "next.kms" in stored(admin))
    operator.stop()
    operator = start(SHORT, *vault.options, "--kms-role=unknown")
    skip_wait(admin)
    until("the error", lambda: "cannot check or rotate the CA" in operator.log.read_text())
    assert "PRIVATE" in stored(admin)["tls.key"]


@pytest.mark.nightly
def test_a_hub_restored_from_its_backup_gets_its_remote_site_back(
    vault: Vault,
    start: Any,
    plane: ControlPlane,
    admin: Kube,
    cli: Path,
    new_site: Any,
    submit: Any,
    kubelet: Kubelet,
    tmp_path: Path,
) -> None:
    hub, site, name = (
        remote.Hub(plane, cli, start, Ports(reserve_port(), reserve_port(), reserve_port())),
        new_site(),
        "with-kms",
    )
    with before_operator.running(tmp_path, "fedjob.local", hub.ports):
        hub.start(*vault.options)
        until("the CA", lambda: admin.get(*CA))
        remote.invited(hub, site, name, kubelet.namespace)
        site.start()
        remote.approved(hub, site, name)
        assert "PRIVATE" not in str(stored(admin))
        hub.operators[-1].stop()
        restore(admin, admin.get(*CA))
        backup = admin.get(names.FEDERATED_SITE, SYSTEM, name)
        admin.delete(names.FEDERATED_SITE, SYSTEM, name)
        until("the old registration to go", lambda: admin.get(names.FEDERATED_SITE, SYSTEM, name) is None)
        admin.create(names.FEDERATED_SITE, SYSTEM, name, spec=backup["spec"])
        admin.patch(names.FEDERATED_SITE, SYSTEM, name, {"status": backup["status"]}, "/status")
        vault.run("vault write -f transit/keys/fedjob/rotate")  # the Secret's version counts, not the latest
        hub.start(*vault.options)
        submit(sites=[{"name": name}])
        until("the server's pod", lambda: kubelet.live(names.SERVER))
        with vault.refusing():
            kubelet.run(names.SERVER, 1)  # only now does the site ask for its certificate
            until("the site to show why it waits", lambda: "KmsUnavailable" in str(site.site_jobs()))
        Kubelet(site.admin, site.namespace).run(names.CLIENT, 1)  # it has a pod only with a certificate


@pytest.mark.nightly
def test_jobs_continue_while_the_kms_is_silent_even_with_a_new_replica(
    vault: Vault, start: Any, admin: Kube, submit: Any, kubelet: Kubelet, tmp_path: Path
) -> None:
    operator, job = start(*vault.options), submit()
    [server] = kubelet.run(names.SERVER, 1)
    kubelet.run(names.CLIENT, 2)
    operator.stop()
    with vault.silent():
        ask(admin)  # a CA outside the KMS changes the trust bundle, so every certificate is due
        operator = start(*vault.options, "--kms-key=")
        until("the next CA", lambda: "next.crt" in stored(admin))
        kubelet.end(server, 137)
        kubelet.run(names.SERVER, 1)
        assert job.condition("CertificatesReady") == ("True", "Issued")
        late = submit("late")
        late.wait("CertificatesReady", "False", "KmsUnavailable")
        assert late.status["state"] == "KmsUnavailable"
        assert not is_ready(operator)
        [line] = [line for line in operator.log.read_text().splitlines() if "the KMS is unavailable" in line]
        assert "no response within 5 s; check that the KMS runs" in line
    late.wait("CertificatesReady", "True", "Issued")
    kubelet.run(names.SERVER, 2)
    until("the replica to be ready", lambda: is_ready(operator))
    check_trust(World(admin, job, operator, tmp_path / "keys"))
    assert "fedjob_operator_leader 1.0" in operator.scrape()


def client(vault: Vault, **changes: Any) -> Transit:
    settings = options.read(["--runtime-image=a", "--server-image=b", *vault.options])[0].kms
    assert settings is not None
    return Transit(replace(settings, **changes))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"role": "unknown"}, "check kms.login"),
        ({"key": "unknown"}, "403 .* the role's policy"),
        ({"ca_file": None}, "certificate verify failed.* kms.caBundle"),
        ({"address": "https://127.0.0.1:1"}, "check that the KMS runs"),
    ],
)
def test_a_wrong_setting_is_told_with_its_remedy(vault: Vault, changes: Any, message: str) -> None:
    with pytest.raises(KmsError, match=message):
        asyncio.run(client(vault, **changes).new_key())


def test_a_key_of_another_type_is_refused(vault: Vault) -> None:
    vault.run("""
        vault write transit/keys/rsa type=rsa-2048
        { vault policy read fedjob; echo 'path "transit/keys/rsa" { capabilities = ["read"] }'; } | vault policy write fedjob -
    """)
    with pytest.raises(KmsError, match="its type is rsa-2048, expected ecdsa-p256"):
        asyncio.run(client(vault, key="rsa").new_key())


def test_the_client_logs_in_again_and_notices_another_key(vault: Vault) -> None:
    async def run() -> None:
        kms = client(vault)
        first = await kms.new_key()
        vault.run("vault token revoke -mode=path auth/kubernetes/login")
        second = await kms.new_key()
        with pytest.raises(KmsError, match="not the key of the CA"):
            await kms.sign(replace(first, public=second.public), b"text")

    asyncio.run(run())


def test_a_retry_adds_no_version_and_a_hub_without_the_kms_says_so(vault: Vault) -> None:
    async def run() -> None:
        keys, given = Keys(client(vault)), ("fedjob.local", datetime.now(UTC), timedelta(days=1))
        signer = await keys.new_signer(*given)
        signer.certificate.verify_directly_issued_by(signer.certificate)
        assert (await keys.new_signer(*given)).key == signer.key
        with pytest.raises(KmsError, match=r"set kms\.address"):
            await Keys().check(signer)

    asyncio.run(run())
