"""The names of Docker Hub, and the waits that registries ask for. Nothing here connects to a registry."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from fedjob.base.text.retry_after import retry_after_seconds
from fedjob.results.export.oci_client import Repository
from fedjob.results.export.oci_login import find_login
from fedjob.results.export.target import parse_target


@pytest.mark.parametrize(
    ("name", "url"),
    [
        ("docker.io/team/m", "registry-1.docker.io/v2/team/m"),
        ("index.docker.io/m", "registry-1.docker.io/v2/library/m"),
        ("Docker.io:443/library/m", "registry-1.docker.io/v2/library/m"),
        ("registry.hub.docker.com/team/m", "registry-1.docker.io/v2/team/m"),
        ("docker.io.example.com/m", "docker.io.example.com/v2/m"),
    ],
)
def test_docker_hub_has_one_address(name: str, url: str) -> None:
    assert Repository(parse_target(f"oci://{name}:v1"), "https", None, print).url == f"https://{url}/"


@pytest.mark.parametrize("stored", ["https://index.docker.io/v1/", "docker.io", "registry-1.docker.io"])
def test_its_login_serves_all_its_names_and_no_other(
    stored: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "auth.json").write_text(json.dumps({"auths": {stored: {"auth": "YTpi"}}}))
    monkeypatch.setenv("REGISTRY_AUTH_FILE", str(tmp_path / "auth.json"))
    hosts = ("docker.io", "index.docker.io", "registry-1.docker.io", "docker.io.example.com")
    found = [find_login(parse_target(f"oci://{host}/team/m:v1").login_names) for host in hosts]
    assert [login and login.username for login in found] == ["a", "a", "a", None]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        (" 12 ", 12),
        ("Tue, 01 Jan 2030 00:01:00 GMT", 60),
        ("Tue Jan  1 00:01:00 2030", 60),
        ("Mon, 01 Jan 2029 00:00:00 GMT", 0),
        *((invalid, 0) for invalid in ("", "-1", "nan", "²")),
    ],
)
def test_retry_after_is_a_number_or_a_date(header: str, seconds: float) -> None:
    assert retry_after_seconds(header, datetime(2030, 1, 1, tzinfo=UTC)) == seconds
