"""`fedjob sign`: its output is what a site accepts, and what `submit` sends."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from typer.testing import CliRunner

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.cli.commands import app
from fedjob.cluster.control import manifest
from fedjob.cluster.errors import JobRejected
from fedjob.jobfile import parse_override, validate
from fedjob.local.run import Run
from fedjob.trust.policy import signing
from fedjob.trust.policy.decision import decide
from fedjob_operator.controllers.federatedjob.manifests import server, site_job
from fedjob_operator.settings import Settings
from harness.job_source import parsed

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 10}
  trainer: {command: [python, train.py]}
  sites: [{name: a}, {name: b, args: [--fold, "2"]}]
"""
PINNED = ("job.yaml", "-n", "team-a", "--image", "r.example/a:1")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("job.yaml").write_text(JOB)
    Path("train.py").write_bytes("\ufeffprint('é')\r\n".encode())


def sign(*words: str, code: int = 0) -> str:
    """Return the output of the command, or its errors if it fails."""
    done = CliRunner().invoke(app, ["sign", *words], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.stderr if code else done.stdout


def at_the_hub(signed: str, *overrides: str) -> server.ServerContext:
    """Return a signed job after `fedjob submit`."""
    Path("signed.yaml").write_text(signed, encoding="utf-8")
    source = parsed(Path("signed.yaml"), [], [parse_override(each) for each in overrides])
    document = manifest.addressed(source, None, "default")
    manifest.check_tokens(source, document)
    job = validate({**document, "spec": {**document["spec"], "submitter": "hub-user"}})
    return server.ServerContext(job, "uid", 3, Settings("hub", "default-image", "hub", trust_domain="hub.example"), 2)


def assigned(of: server.ServerContext, site: str) -> Any:
    return site_job.site_job(of, site, "elsewhere", forgiven=1, suspend=True)["spec"]


def verdict(of: server.ServerContext, site: str, entry: str) -> str:
    issuers = yaml.safe_load(entry)["issuers"]
    rule = {"name": "r", "from": {"issuers": [issuers[0]["name"]]}, "images": [{"repository": "r.example/a"}]}
    policy = PolicySpec.model_validate({"issuers": issuers, "rules": [{**rule, "inlineCode": "Allow"}]})
    return decide(policy, SiteJobSpec.model_validate(assigned(of, site)), datetime.now(UTC)).verdict.reason


@pytest.mark.security
def test_each_site_gets_its_own_token_and_the_server_none() -> None:
    entry = sign("--key", "me.pem", "--new-key")
    assert Path("me.pem").stat().st_mode & 0o777 == 0o600
    assert sign("--key", "me.pem") == entry
    of = at_the_hub(sign(*PINNED, "--key", "me.pem"))
    assert [verdict(of, site, entry) for site in "ab"] == ["NeedsApproval"] * 2
    own, other = (str(site.token) for site in of.job.spec.sites)
    assert other not in str(assigned(of, "a"))
    for secret in (own, other, "hub-user"):  # servers of earlier releases also reject these fields
        assert secret not in str(server.supporting_objects(of))
        assert secret not in Run(of.job, Path(), Path(), {}).job.model_dump_json()
    assert "submitter" not in assigned(of, "a"), "it is not verified"


def test_sites_get_tokens_of_different_issuers_from_files_as_tools_write_them() -> None:
    provider = ed25519.Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    Path("id_ed25519").write_bytes(provider)
    nonces = dict(line.split() for line in sign(*PINNED, "--nonce").splitlines())
    token = signing.read_key(provider).token({"sub": "s", "aud": "fedjob", "exp": 2**33, "nonce": nonces["b"]})
    entries = sign("--key", "me.pem", "--new-key"), sign("--key", "id_ed25519")
    for data in (f"{token}\r\n".encode("utf-16"), f"{token[:76]}\n{token[76:]}".encode("utf-8-sig"), json.dumps({"id_token": token}).encode()):  # fmt: skip
        Path("token").write_bytes(data)
        of = at_the_hub(sign(*PINNED, "--key", "me.pem", "--site", "a", "--token", "b=token"))
        assert [verdict(of, site, entry) for site, entry in zip("ab", entries, strict=True)] == ["NeedsApproval"] * 2
    assert "spec.sites[0].token: is for another job" in sign(*PINNED, "--token", "a=token", code=2)
    Path("token").write_text(signing.read_key(provider).token({"sub": "s", "aud": "fedjob", "exp": 2**33}))
    assert "not its access token" in sign(*PINNED, "--token", "b=token", code=2)
    assert token[:20] not in sign(*PINNED, "--token", f"b={token}", code=2)


def test_submit_refuses_a_job_that_has_changed_since_it_was_signed() -> None:
    sign("--key", "me.pem", "--new-key")
    with pytest.raises(JobRejected, match=r"spec.sites\[0\].token: .* sign it again"):
        at_the_hub(sign(*PINNED, "--key", "me.pem"), "workflow.rounds=11")


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("job.yaml", "--key", "me.pem", "--image", "a"), "metadata.namespace: missing"),
        (("job.yaml", "--key", "me.pem", "-n", "a"), "spec.trainer.image: missing"),
        (PINNED, "expected --key or --token"),
        ((*PINNED, "--key", "me.pem", "--site", "c"), "--site c: the job has no such site"),
        ((*PINNED, "--key", "me.pem", "--include", "*.pem"), "--key me.pem: would be sent with the job"),
        ((*PINNED, "--key", "job.yaml"), "--key job.yaml: expected a private key"),
        ((*PINNED, "--key", "none"), "--key none: No such file"),
        ((*PINNED, "--token", "a=job.yaml"), "spec.sites[0].token: is not a signed JSON Web Token"),
        (("--key", "me.pem", "--new-key"), "exists already"),
    ],
)
def test_a_mistake_gets_one_line(words: tuple[str, ...], why: str) -> None:
    Path("me.pem").write_bytes(signing.new_key())
    assert why in sign(*words, code=2).splitlines()[-1]
