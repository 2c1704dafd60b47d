"""Who asks: what a site's operator does with the submitter and the token of an assignment."""

from __future__ import annotations

import itertools
import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from fedjob.api import SiteJobSpec
from fedjob.trust.policy import signing, tokens
from fedjob_operator.controllers.sitejob.decide import desired_state
from fedjob_operator.resources.observed import ObservedSite
from fedjob_operator.resources.plan import Plan
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from fedjob_operator.site_link.assignments import held
from harness.kubernetes.samples import changed

pytestmark = pytest.mark.security

CREATED = datetime(2030, 1, 1, tzinfo=UTC)
T = int(CREATED.timestamp())
KEY, OTHER = (signing.read_key(signing.new_key()) for _ in range(2))
RSA = rsa.generate_private_key(65537, 2048)
RSA_JWK = {key: value for key, value in RSAAlgorithm.to_jwk(RSA.public_key(), as_dict=True).items() if key != "key_ops"}
SPEC: dict[str, Any] = {
    "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "u", "attempt": 1}, "site": "a",
    "sites": ["a", "b"], "server": {"address": "s:1", "name": "s"}, "restarts": {"allowed": 1}, "data": "ct",
    "workflow": {"rounds": 3}, "trainer": {"image": "r.example/a:1", "command": ["python", "train.py"]},
    "submitter": "hub-user",
}  # fmt: skip
CLAIMS = {
    "iss": "https://id.example", "aud": "fedjob", "sub": "author", "exp": T + 300,
    "nonce": tokens.nonce(SiteJobSpec.model_validate(SPEC)),
}  # fmt: skip


def token(key: signing.SigningKey = KEY, **claims: Any) -> str:
    return key.token({name: value for name, value in {**CLAIMS, **claims}.items() if value is not None})


def plan(spec: Any, origin: Any = None, *, keys: Any = (KEY.jwk,), now: datetime = CREATED, **issuer: Any) -> Plan:
    """Return what the site's operator does. origin: `from` of the only rule."""
    staff = {
        "name": "staff",
        "issuer": CLAIMS["iss"],
        "audience": "fedjob",
        "jwks": json.dumps({"keys": keys}),
        **issuer,
    }
    guests = {"name": "guests", "issuer": "guests", "audience": "fedjob", "jwks": json.dumps({"keys": [OTHER.jwk]})}
    rule = {"name": "r", "from": origin or {"issuers": ["staff"]}, "images": [{"repository": "r.example/*"}]}
    policy = {
        "issuers": [staff, guests], "data": [{"name": name, "claim": name} for name in ("ct", "mr")],
        "rules": [{**rule, "inlineCode": "Allow", "approval": "Automatic"}],
    }  # fmt: skip
    metadata = {"name": "fj-j", "namespace": "a", "uid": "s", "generation": 1, "creationTimestamp": CREATED.isoformat()}
    seen = ObservedSite({"metadata": metadata, "spec": spec}, {"spec": policy})
    return desired_state(seen, now, Settings("fedjob", "runtime", "site"), Trust("", ""))


def refusal(found: Plan) -> str:
    """Return why a plan starts nothing."""
    assert found.status is not None
    assert (found.create, found.issue, found.apply) == ((), (), ())
    assert "signedBy" not in found.status
    [accepted] = (each for each in found.status["conditions"] if each["type"] == "Accepted")
    return str(accepted["message"])


def signer(found: Plan) -> Any:
    """Return status.signedBy of a plan that starts the script."""
    assert found.create, found.status
    return (found.status or {}).get("signedBy")


def test_a_signed_job_runs_on_after_its_token_expires_and_no_pod_gets_the_token() -> None:
    signed = {**SPEC, "token": token() + "\n"}
    later = plan(changed(changed(signed, "job/attempt", 2), "restarts/forgiven", 1), now=CREATED + timedelta(days=30))
    assert signer(later) == {"name": "author", "issuer": "staff"}
    assert signed["token"].strip() not in str(later)
    raw = {"metadata": {"annotations": {"fedjob.dev/assignment": "0" * 64}, "generation": 1}, "spec": signed}
    assert "staff" not in str(held({**raw, "status": later.status})), "the hub learns no names from the policy"


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("site", "b"), ("sites", ["a"]), ("data", "mr"), ("job/name", "k"), ("job/namespace", "m"),
        ("trainer/image", "r.example/a:2"), ("trainer/command", ["python", "dump.py"]), ("workflow/rounds", 4),
        ("trainer/files", {"train.py": "dump()"}), ("exchange", {"params": "Diff"}), ("privacy", {"metrics": "Withhold"}),
    ],
)  # fmt: skip
def test_a_hub_cannot_move_a_token_to_another_assignment(path: str, value: Any) -> None:
    assert "token is for another job" in refusal(plan(changed({**SPEC, "token": token()}, path, value)))


HEADER, _, SIGNATURE = token().split(".")
WRONG = {
    "is missing": None,
    "is not a signed JSON Web Token": "a.b.c",
    "has another algorithm than RS256": jwt.encode(CLAIMS, None, "none"),
    "has another algorithm": jwt.encode(CLAIMS, jwt.Key.load(KEY.jwk["x"], "HS256"), "HS256"),
    "is not signed by a key": jwt.encode(
        CLAIMS, jwt.Key.load(OTHER.private, "ES256"), "ES256", {"kid": KEY.jwk["kid"], "jwk": OTHER.jwk}
    ),
    "is not signed by": f"{HEADER}.{token(sub='chief').split('.')[1]}.{SIGNATURE}",
    "is from an issuer that is not allowed": token(OTHER, iss="guests"),
    "is for another audience than fedjob": token(aud=["kubernetes", "account"]),
    "lacks the claim aud": token(aud=None),
    "lacks the claim exp": token(exp=None),
    "lacks the claim nonce": token(nonce=None),
    "expired 61 s before": token(exp=T - 61),
    "is not valid yet": token(nbf=T + 301),
    "has a claim exp or nbf that is not a number": token(exp=float("nan")),
    "has no name in the claim sub": token(sub="a\nb"),
}


@pytest.mark.parametrize("why", WRONG)
def test_a_wrong_token_starts_nothing(why: str) -> None:
    assert refusal(plan({**SPEC, "token": WRONG[why]})).startswith(f"token {why}")


@pytest.mark.filterwarnings("ignore:The RSA key")
def test_unfit_keys_verify_nothing() -> None:
    signed = {**SPEC, "token": jwt.encode(CLAIMS, jwt.Key.load(RSA, "RS256"), "RS256")}
    for unfit in ({"use": "enc"}, {"alg": "RS512"}):
        assert "is not signed by a key" in refusal(plan(signed, keys=[{**RSA_JWK, **unfit}]))
    assert "must have only public keys" in refusal(plan(signed, keys=[RSAAlgorithm.to_jwk(RSA, as_dict=True)]))
    assert "issuers[].jwks of the SitePolicy is not" in refusal(plan(signed, jwks="https://id.example/keys"))
    short = rsa.generate_private_key(65537, 1024)
    keys = [RSAAlgorithm.to_jwk(short.public_key(), as_dict=True)]
    assert "is not signed by a key" in refusal(
        plan({**SPEC, "token": jwt.encode(CLAIMS, jwt.Key.load(short, "RS256"), "RS256")}, keys=keys)
    )


@pytest.mark.parametrize(
    ("algorithm", "header", "claims"),
    [
        ("RS256", {"kid": "new"}, {"aud": ["account", "fedjob"], "azp": "fedjob"}),
        ("RS512", {"kid": "new", "x5t": "AAAA"}, {"iat": T + 200, "nbf": T + 200}),
        ("PS256", {}, {"exp": T - 59.5}),
    ],
)
def test_tokens_and_keys_are_read_as_providers_make_them(algorithm: str, header: Any, claims: Any) -> None:
    keys = [
        {**RSA_JWK, "kid": "enc", "use": "enc", "alg": "RSA-OAEP"}, {"kty": "AKP", "pub": "AAAA"}, OTHER.jwk,
        {**RSA_JWK, "kid": "new", "use": "sig", "x5c": ["AAAA"], "x5t": "AAAA", "issuer": "https://id.example"},
    ]  # fmt: skip
    signed = jwt.encode({**CLAIMS, **claims}, jwt.Key.load(RSA, algorithm), algorithm, header)
    assert signer(plan({**SPEC, "token": signed}, keys=keys))["name"] == "author"


def test_an_email_address_names_the_submitter_unless_the_provider_doubts_it() -> None:
    def by_email(**claims: Any) -> Plan:
        return plan({**SPEC, "token": token(email="a@uni.example", **claims)}, usernameClaim="email")

    assert signer(by_email())["name"] == signer(by_email(email_verified=True))["name"] == "a@uni.example"
    assert signer(by_email(email_verified="true"))
    for doubt in (False, "false"):
        assert "email_verified" in refusal(by_email(email_verified=doubt))


@pytest.mark.parametrize(("verified", "unverified"), [(True, False), ("true", "false"), ("1", "0")])
def test_an_address_that_entra_id_has_not_verified_names_nobody(verified: Any, unverified: Any) -> None:
    def by(claim: str, **flags: Any) -> Plan:
        return plan({**SPEC, "token": token(email="a@uni.example", oid="1234", **flags)}, usernameClaim=claim)

    assert signer(by("email", xms_edov=verified))["name"] == "a@uni.example"
    assert "(xms_edov)" in refusal(by("email", xms_edov=unverified))
    assert "(xms_edov)" in refusal(by("email", xms_edov=unverified, email_verified=True))
    assert signer(by("oid", xms_edov=unverified))["name"] == "1234"


def test_the_recipe_for_rotated_keys_keeps_jobs_running_and_drops_unused_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = (Path(__file__).parents[3] / "docs/guides/site-admin/identity.md").read_text("utf-8")
    [recipe] = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    monkeypatch.chdir(tmp_path)

    def merge(published: list[signing.SigningKey], specs: list[Any]) -> list[Any]:
        Path("published.json").write_text(json.dumps({"keys": [key.jwk for key in published]}))
        Path("sitejobs.json").write_text(json.dumps({"items": [{"spec": spec} for spec in specs]}))
        exec(recipe, {})
        return list(json.loads(Path("jwks.json").read_text())["keys"])

    rotated = [signing.read_key(signing.new_key()) for _ in range(5)]
    Path("jwks.json").write_text(json.dumps({"keys": [KEY.jwk]}))
    running = {**SPEC, "token": token() + "\n"}
    junk = [SPEC, *({**SPEC, "token": text} for text in ("a.b.c", "ä", "W10.b.c", "eyJraWQiOltdfQ.b.c"))]
    for previous, current in itertools.pairwise(rotated):
        keys = merge([current, previous], [running, *junk])
        assert len(keys) == 3
        assert signer(plan(running, keys=keys)) == signer(plan({**SPEC, "token": token(current)}, keys=keys))
    assert merge([current], []) == [current.jwk]
    with pytest.raises(SystemExit, match="no keys"):
        merge([], [])
    assert json.loads(Path("jwks.json").read_text()) == {"keys": [current.jwk]}


def test_submitters_are_the_hubs_word_unless_the_rule_has_issuers() -> None:
    assert signer(plan(SPEC, {"submitters": ["hub-user"]})) is None
    assert refusal(plan(SPEC, {"submitters": ["chief"]})) == "submitter hub-user is not allowed (from.submitters)"
    assert "the hub names no submitter" in refusal(plan(changed(SPEC, "submitter", None), {"submitters": ["chief"]}))
    signed = {**SPEC, "token": token()}
    assert signer(plan(signed, {"issuers": ["staff"], "submitters": ["author"]}))
    assert "submitter author is not" in refusal(plan(signed, {"issuers": ["staff"], "submitters": ["hub-user"]}))
