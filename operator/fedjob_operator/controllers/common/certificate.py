"""When to issue a certificate: a chain of checks, of which the first violation counts.  PURE"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta

from ...names import digest
from ...resources.observed import Certificate

RENEW_AT = 2 / 3  # of its lifetime
JITTER = 0.1  # of its lifetime: spreads the renewals of certificates issued at the same time


@dataclass(frozen=True)
class Wanted:
    """The desired certificate. key: name of its Secret, seeds the jitter. issuer, bundle: of the hub's current CA."""

    key: str
    identity: str
    names: tuple[str, ...]
    issuer: str
    bundle: str


@dataclass(frozen=True)
class Input:
    """What a check depends on."""

    wanted: Wanted
    present: Certificate
    now: datetime


def identity_differs(given: Input) -> str:
    """Check the certificate's identity and DNS names."""
    if (given.present.identity, given.present.names) == (given.wanted.identity, given.wanted.names):
        return ""
    return f"the certificate is for {given.present.identity}, not {given.wanted.identity}"


def issuer_differs(given: Input) -> str:
    """Check that the hub's current CA signed the certificate."""
    return "" if given.present.issuer == given.wanted.issuer else "the hub's CA has changed"


def trust_differs(given: Input) -> str:
    """Check that the trust bundle beside the certificate is the current one."""
    return "" if given.present.bundle == given.wanted.bundle else "the trust bundle has changed"


def near_its_end(given: Input) -> str:
    """Check whether the certificate is due for renewal."""
    due = renewal_time(given.present, given.wanted.key)
    return "" if given.now < due else f"the certificate expires at {given.present.not_after:%Y-%m-%dT%H:%M:%SZ}"


CHECKS: tuple[Callable[[Input], str], ...] = (identity_differs, issuer_differs, trust_differs, near_its_end)


def violation(wanted: Wanted, present: Certificate | None, now: datetime) -> str:
    """Return why a new certificate is needed, "" if the present one is valid."""
    if present is None:
        return "no certificate yet"
    given = Input(wanted, present, now)
    return next((found for check in CHECKS if (found := check(given))), "")


def is_usable(wanted: Wanted, present: Certificate, now: datetime) -> bool:
    """Return whether a pod can run with the present certificate, even if that is due for renewal."""
    return present.identity == wanted.identity and now < present.not_after


def renewal_time(present: Certificate, key: str) -> datetime:
    """Return when to renew a certificate: after two thirds of its lifetime, with a jitter fixed per Secret."""
    life = present.not_after - present.not_before
    shift = (int(digest(key), 16) / 0xFFFFFFFF * 2 - 1) * JITTER
    return present.not_before + life * (RENEW_AT + shift)


def seconds_left(present: Certificate, key: str, now: datetime) -> float:
    """Return the seconds until the renewal, at least one."""
    return max((renewal_time(present, key) - now) / timedelta(seconds=1), 1.0)
