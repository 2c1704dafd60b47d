"""Identity of sites: invalid certificates are refused, and the log of the side that knows the cause states it."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest

from fedjob import client
from fedjob.api import config
from fedjob.errors import IdentityError, NotAdmitted
from fedjob.local.child import SERVER
from fedjob.local.run import Run
from fedjob.model import FLModel
from fedjob.trust.security import certificates, spiffe

if TYPE_CHECKING:
    from pathlib import Path

    from conftest import Hosted

NOW = datetime.now(UTC)
HOUR = timedelta(hours=1)


def authority_of(run: Run) -> certificates.Authority:
    """Replace the run's CA, whose key no test can get, with a new one; all processes get certificates from it."""
    authority = certificates.create_authority(run.uid, now=NOW, lifetime=HOUR)
    server = certificates.issue(
        authority, authority.server(), now=NOW, lifetime=HOUR, dns_names=["localhost"], ip_addresses=["127.0.0.1"]
    )
    certificates.write(server, run.keys / SERVER)
    for site in run.job.spec.sites:
        certificates.write(issue(authority, site.name), run.keys / site.name)
    return authority


def issue(authority: certificates.Authority, site: str, now: datetime = NOW) -> certificates.Credentials:
    return certificates.issue(authority, authority.site(site), now=now, lifetime=HOUR)


def wrong_certificates(authority: certificates.Authority) -> dict[str, certificates.Credentials]:
    """Credentials that a site should not have, by what is wrong with them."""
    good = issue(authority, "a")
    foreign = issue(certificates.create_authority(authority.job_uid, now=NOW, lifetime=HOUR), "a")
    yesterday = certificates.create_authority(authority.job_uid, now=NOW - 24 * HOUR, lifetime=48 * HOUR)
    return {
        "foreign": replace(foreign, ca_pem=good.ca_pem),
        "distrusting": foreign,
        "expired": issue(yesterday, "a", NOW - 20 * HOUR),
        "other job": issue(replace(authority, job_uid="another-job"), "a"),
        "other site": issue(authority, "z"),
    }


def test_the_server_serves_nobody_with_a_wrong_certificate(
    host: Callable[..., Hosted], until: Callable[..., Any], caplog: pytest.LogCaptureFixture
) -> None:
    made: list[certificates.Authority] = []
    run = host("ab", prepare=lambda run: made.append(authority_of(run)), workflow={"rounds": 1, "quorum": 1})
    good = run.puppet("a")
    good.offer({"w": np.zeros(2, np.float32)})
    with caplog.at_level(logging.WARNING, "fedjob"):
        wrong = {name: run.puppet("b", credentials=held) for name, held in wrong_certificates(made[0]).items()}
        for name, words in (("other job", "of job another-job"), ("other site", "site z of job")):
            with pytest.raises(NotAdmitted, match=f"the server refuses this site: .*{words}"):
                wrong[name].connection.next_task(30)
        told = (
            "the server rejected this site's certificate: the certificate, issued by .*, is not signed by the CA",
            "the server's certificate is not signed by this job's CA",
        )
        for words in told:
            until(lambda words=words: any(_matches(words, r.getMessage()) for r in caplog.records))
    noted = (
        "refused a call: the caller is site a of job another-job",
        "refused a call: the caller is site z of job .* but the job has no such site",
        "connection from .* refused: its certificate is not signed by this job's CA",
    )
    for words in noted:
        until(lambda words=words: _matches(words, run.log("server")))
    for puppet in (good, run.puppet("b")):
        task = puppet.task("Train")
        assert puppet.answer(task, FLModel(params=puppet.fetch(task))).accepted
    assert good.connection.next_task(30) is None
    assert run.wait() == 0
    assert run.history[0].contributors == ("a", "b")


def _matches(words: str, text: str) -> bool:
    return re.search(words, text) is not None


def test_an_expired_certificate_is_refused_on_both_sides(
    host: Callable[..., Hosted], until: Callable[..., Any], caplog: pytest.LogCaptureFixture
) -> None:
    run = host("ab", prepare=authority_with_an_expired_site, workflow={"rounds": 1})
    with caplog.at_level(logging.WARNING, "fedjob"):
        run.puppet("b")
        until(lambda: "the certificate expired at" in caplog.text)
    until(lambda: _matches("connection from .* refused: its certificate has expired", run.log("server")))


def authority_with_an_expired_site(run: Run) -> None:
    """Site b's certificate is from the job's CA, but no longer valid."""
    begun = NOW - 24 * HOUR
    authority = certificates.create_authority(run.uid, now=begun, lifetime=48 * HOUR)
    server = certificates.issue(authority, authority.server(), now=begun, lifetime=48 * HOUR, dns_names=["localhost"])
    certificates.write(server, run.keys / SERVER)
    certificates.write(issue(authority, "b", begun), run.keys / "b")


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ("foreign", "is not signed by the CA in ca.crt"),
        ("expired", "the certificate expired at"),
        ("other job", "was issued to site a of job another-job"),
        ("other site", "was issued to site z of job"),
    ],
)
def test_a_script_with_a_wrong_certificate_does_not_even_call(wrong: str, words: str, tmp_path: Path) -> None:
    authority = certificates.create_authority("uid", now=NOW, lifetime=HOUR)
    settings = site_settings(tmp_path, wrong_certificates(authority)[wrong])
    with pytest.raises(IdentityError, match=words):
        client.init(config_file=str(settings))


def site_settings(folder: Path, credentials: certificates.Credentials) -> Path:
    """The configuration of site a of job "uid", with these keys."""
    certificates.write(credentials, folder / "tls")
    settings = config.SiteConfig(
        job="job",
        uid="uid",
        attempt=1,
        trust_domain=spiffe.TRUST_DOMAIN,
        site="a",
        sites=("a", "b"),
        workflow={"rounds": 1},
        params_type="FULL",
        server="127.0.0.1:1",
        server_name="localhost",
        tls=folder / "tls",
        work=folder,
        server_lost_seconds=1,
    )
    config.write(folder / "a.json", settings)
    return folder / "a.json"


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (lambda held: replace(held, key_pem=held.key_pem[:50]), "is not valid PEM"),
        (lambda held: replace(held, ca_pem=issue(certificates.create_authority("x", now=NOW, lifetime=HOUR), "a").ca_pem), "is not signed by"),
    ],
)  # fmt: skip
def test_a_server_with_a_wrong_certificate_says_so_and_does_not_start(
    wrong: Callable[[certificates.Credentials], certificates.Credentials], words: str, host: Callable[..., Hosted]
) -> None:
    def spoil(run: Run) -> None:
        certificates.write(wrong(certificates.read(run.keys / SERVER)), run.keys / SERVER)

    run = host("a", prepare=spoil, workflow={"rounds": 1})
    assert run.wait() == 2
    assert words in run.log("server").strip().splitlines()[-1]


def test_a_server_that_starts_with_a_certificate_that_is_over_waits_for_a_renewed_one(
    host: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    begun = NOW - 24 * HOUR
    authority: list[certificates.Authority] = []

    def age(run: Run) -> None:
        authority.append(certificates.create_authority(run.uid, now=begun, lifetime=48 * HOUR))
        old = certificates.issue(authority[0], authority[0].server(), now=begun, lifetime=HOUR, dns_names=["localhost"])
        certificates.write(old, run.keys / SERVER)
        certificates.write(issue(authority[0], "a"), run.keys / "a")

    run = host("a", prepare=age, workflow={"rounds": 1})
    until(lambda: [c["type"] for c in run.status.get("conditions", ())] == ["CertificateExpired"])
    puppet = run.puppet("a")
    fresh = certificates.issue(authority[0], authority[0].server(), now=NOW, lifetime=HOUR, dns_names=["localhost"])
    certificates.write(fresh, run.run.keys / SERVER)
    puppet.offer({"w": np.zeros(2, np.float32)})
    task = puppet.task("Train")
    until(lambda: not run.status["conditions"])
    assert puppet.answer(task, FLModel(params=puppet.fetch(task))).accepted
    assert puppet.connection.next_task(30) is None
    assert run.wait() == 0
