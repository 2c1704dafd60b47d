"""SPIFFE identities: the URI in a certificate that identifies a process.  PURE

Source: SPIFFE-ID standard, github.com/spiffe/spiffe.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ...errors import IdentityError

TRUST_DOMAIN = "fedjob.local"
_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")  # a DNS label, for job UIDs and site names
_TRUST_DOMAIN = re.compile(r"[a-z0-9._-]{1,255}")


@dataclass(frozen=True)
class Identity:
    """A job's server (site is None) or one of its sites. Raises IdentityError for a value that the URI cannot hold."""

    trust_domain: str
    job_uid: str
    site: str | None

    def __post_init__(self) -> None:
        if not _TRUST_DOMAIN.fullmatch(self.trust_domain):
            raise IdentityError(
                f"invalid trust domain {self.trust_domain!r}: use 1 to 255 of a-z, 0-9, '.', '-' and '_', "
                f"such as {TRUST_DOMAIN!r}."
            )
        for what, value in (("job uid", self.job_uid), ("site name", self.site)):
            if value is not None and not _LABEL.fullmatch(value):
                raise IdentityError(
                    f"{what} {value!r} is not a DNS label: use 1 to 63 of a-z, 0-9 and '-', without '-' at either end."
                )

    @property
    def role(self) -> str:
        """Either "server" or "site"."""
        return "server" if self.site is None else "site"

    def __str__(self) -> str:
        who = "the server" if self.site is None else f"site {self.site}"
        return f"{who} of job {self.job_uid} ({self.trust_domain})"


def spiffe(identity: Identity) -> str:
    """Return the SPIFFE URI of an identity; `parse_spiffe` is the inverse."""
    role = "server" if identity.site is None else f"site/{identity.site}"
    return f"spiffe://{identity.trust_domain}/job/{identity.job_uid}/{role}"


def parse_spiffe(uri: str) -> Identity:
    """Parse a URI written by `spiffe`. Raises IdentityError, naming the invalid part, for any other form."""
    scheme, found, rest = uri.partition("://")
    if scheme != "spiffe" or not found:
        raise IdentityError(f"{uri!r} is not a SPIFFE URI: expected spiffe:// at its start.")
    trust_domain, *path = rest.split("/")
    match path:
        case ["job", job_uid, "server"]:
            return Identity(trust_domain, job_uid, None)
        case ["job", job_uid, "site", site]:
            return Identity(trust_domain, job_uid, site)
    raise IdentityError(
        f"the path of {uri!r} names neither a server nor a site of a job: expected /job/<uid>/server "
        f"or /job/<uid>/site/<name>, got {'/' + '/'.join(path)}."
    )
