"""Who asks for a job, as far as a rule lets the site know: by the hub's word, or by a token.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import Rule
from fedjob.api.v1alpha1.submitter import Issuer, Signer
from fedjob.trust.policy import tokens
from fedjob.trust.policy.tokens import InvalidToken
from fedjob.trust.policy.verdict import Objection, unlisted

_EMAIL_FLAGS = ("email_verified", "xms_edov")  # Microsoft Entra ID sends only the second
_TRUE = (True, "true", "1")  # some providers write a flag as text


@dataclass(frozen=True)
class Submitter:
    """Who asks. name: "" if unknown.

    issuer: the entry of the policy's issuers that vouches for the name, "" if only the hub does. claims: of its token.
    """

    name: str = ""
    issuer: str = ""
    claims: Mapping[str, Any] = field(default_factory=dict)


def identify(
    policy: PolicySpec, rule: Rule, spec: SiteJobSpec, at: datetime, now: datetime | None = None
) -> tuple[Submitter, tuple[Objection, ...]]:
    """Return who asks, and the objections of the rule's from.issuers and from.submitters.

    at: when the SiteJob was created. now: default: `at`.
    """
    found = Submitter(spec.submitter or "")
    if (trusted := rule.from_.issuers) is not None:
        try:
            found = _by_token([each for each in policy.issuers if each.name in trusted], spec, at, now or at)
        except InvalidToken as e:
            return Submitter(), (Objection(f"token {e}", f"from.issuers: {', '.join(trusted)}"),)
    if rule.from_.submitters is not None and not found.name:
        how = "use `fedjob submit`, on a hub with rbac.admission"
        return found, (Objection(f"the hub names no submitter (from.submitters); {how}"),)
    return found, tuple(unlisted("submitter", found.name, "from.submitters", rule.from_.submitters))


def _by_token(issuers: Sequence[Issuer], spec: SiteJobSpec, at: datetime, now: datetime) -> Submitter:
    """Return the person in the assignment's token. Raises InvalidToken."""
    if spec.token is None:
        raise InvalidToken("is missing (from.issuers); add one with `fedjob sign`")
    named = tokens.unverified(spec.token).get("iss")
    refusal = InvalidToken("is from an issuer that is not allowed (from.issuers)")
    for issuer in (each for each in issuers if each.issuer == named):  # one provider may have several audiences
        try:
            claims = tokens.verified(spec.token, issuer)
        except InvalidToken as e:
            refusal = e
            continue
        if claims["nonce"] != tokens.nonce(spec):
            raise InvalidToken("is for another job, namespace or site, or the job has changed; sign the job again")
        tokens.check_times(claims, at, now)
        return Submitter(read_name(issuer, claims), issuer.name, claims)
    raise refusal


def read_name(issuer: Issuer, claims: Mapping[str, Any]) -> str:
    """Return the person's name in the claims of a verified token. Raises InvalidToken."""
    claim = issuer.username_claim
    if claim == "email":  # at some providers, users choose their address
        for flag in _EMAIL_FLAGS:
            if claims.get(flag, True) not in _TRUE:
                raise InvalidToken(f"has an email address that its issuer has not verified ({flag})")
    try:
        return Signer.model_validate({"name": claims.get(claim), "issuer": issuer.name}).name
    except ValidationError:
        raise InvalidToken(f"has no name in the claim {claim}") from None
