"""A real Keycloak, with a realm that is set up as the guide of the console describes."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import requests

from harness.patience import wait_until

CLIENT_ID, CLIENT_SECRET, PASSWORD = "fedjob-console", "for-tests", "correct horse"
TOKEN_SECONDS = 15  # so that every test renews its login several times
PORT = 8444
_REALM = "staff"


@dataclass(frozen=True)
class Keycloak:
    """issuer: as browsers and consoles reach it. admin_url: as the test does."""

    issuer: str
    admin_url: str
    ca: Path

    def end_sessions(self, user: str) -> None:
        """Log a user out everywhere, as an administrator does when a person leaves."""
        login = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        token = self.call("POST", "/realms/master/protocol/openid-connect/token", data=login).json()["access_token"]
        headers, users = {"Authorization": f"Bearer {token}"}, f"/admin/realms/{_REALM}/users"
        [found] = self.call("GET", users, params={"username": user, "exact": "true"}, headers=headers).json()
        self.call("POST", f"{users}/{found['id']}/logout", headers=headers).raise_for_status()

    def call(self, method: str, path: str, **options) -> requests.Response:
        """Send a request."""
        with requests.Session() as session:
            session.trust_env = False
            return session.request(method, self.admin_url + path, verify=str(self.ca), timeout=120, **options)

    def is_ready(self) -> bool:
        """Return whether the realm answers."""
        try:
            return self.call("GET", f"/realms/{_REALM}").ok
        except requests.ConnectionError:
            return False


def _describe_realm(users: Mapping[str, Sequence[str]], consoles: Sequence[str]) -> dict:
    mapper = {
        "name": "groups",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-group-membership-mapper",
        "config": {"claim.name": "groups", "full.path": "false", "id.token.claim": "true"},
    }
    client = {
        "clientId": CLIENT_ID,
        "secret": CLIENT_SECRET,
        "redirectUris": [f"{url}/login" for url in consoles],
        "attributes": {"pkce.code.challenge.method": "S256"},
        "protocolMappers": [mapper],
    }
    person = {"enabled": True, "emailVerified": True, "firstName": "Test", "lastName": "Account"}
    person["credentials"] = [{"type": "password", "value": PASSWORD}]
    return {
        "realm": _REALM,
        "enabled": True,
        "accessTokenLifespan": TOKEN_SECONDS,
        "revokeRefreshToken": True,
        "clients": [client],
        "groups": [{"name": name} for name in sorted({group for groups in users.values() for group in groups})],
        "users": [{**person, "username": name, "email": name, "groups": groups} for name, groups in users.items()],
    }


@contextlib.contextmanager
def running(
    tools: Path, folder: Path, enter: Sequence[str], addresses: tuple[str, str], users: Mapping[str, Sequence[str]],
    consoles: Sequence[str],
) -> Iterator[Keycloak]:  # fmt: skip
    """Run Keycloak inside the block.

    tools: what hack/browser prints. folder: has ca.crt, server.crt and server.key. enter: the prefix that enters its
    network. addresses: its own there, and for the test. users: the groups of each. consoles: their URLs.
    """
    home = Path(shutil.copytree(tools / "keycloak", folder / "keycloak"))
    (imported := home / "data" / "import").mkdir(parents=True)
    (imported / "realm.json").write_text(json.dumps(_describe_realm(users, consoles)))
    url = f"https://{addresses[0]}:{PORT}"
    command = [
        *enter, home / "bin" / "kc.sh", "start", "--optimized", "--import-realm", "--cache=local", f"--hostname={url}",
        f"--https-port={PORT}", f"--https-certificate-file={folder}/server.crt",
        f"--https-certificate-key-file={folder}/server.key",
    ]  # fmt: skip
    environment = {**os.environ, "KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
    environment["JAVA_OPTS_APPEND"] = "-Xmx768m -XX:TieredStopAtLevel=1"
    keycloak = Keycloak(f"{url}/realms/{_REALM}", f"https://{addresses[1]}:{PORT}", folder / "ca.crt")
    log = folder / "keycloak.log"
    with (
        log.open("wb") as out,
        subprocess.Popen(command, env=environment, stdout=out, stderr=out, start_new_session=True) as process,
    ):
        try:
            wait_until(lambda: process.poll() is not None or keycloak.is_ready(), 240, 1.0)
            assert process.poll() is None, log.read_text()
            yield keycloak
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # kc.sh starts Java as its child
            shutil.rmtree(home, ignore_errors=True)
