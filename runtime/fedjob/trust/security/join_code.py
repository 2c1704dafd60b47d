"""Join codes: what a site in another cluster needs to know of the hub, and a secret to introduce itself.  PURE

A code holds the whole CA certificates. So the site verifies the hub before it sends anything.
"""

from __future__ import annotations

import base64
import hashlib
import json
import zlib
from dataclasses import asdict, dataclass, field

from ...errors import IdentityError

_PREFIX = "fedjob1."
_MAX_CHARACTERS = 16_384


@dataclass(frozen=True)
class JoinCode:
    """An invitation for one site.

    address: host:port of the hub. trust_domain: the hub's, also the server name of its endpoints.
    ca_bundle: the hub's CA certificates in PEM.
    """

    site: str
    address: str
    trust_domain: str
    ca_bundle: str
    secret: str = field(repr=False)

    @property
    def digest(self) -> str:
        """The SHA-256 of the secret, in hex, by which the hub knows the code."""
        return secret_digest(self.secret)


def secret_digest(secret: str) -> str:
    """Return the SHA-256 of a code's secret, in hex."""
    return hashlib.sha256(secret.encode()).hexdigest()


def write(code: JoinCode) -> str:
    """Return a code as one word of letters, digits, '-', '_' and '.'."""
    return _PREFIX + base64.urlsafe_b64encode(zlib.compress(json.dumps(asdict(code)).encode(), 9)).decode().rstrip("=")


def read(text: str) -> JoinCode:
    """Parse a code, ignoring white space, which terminals and mail programs add. Raises IdentityError."""
    word = "".join(text.split())
    if not word.startswith(_PREFIX):
        raise IdentityError(f"this is no join code: it must start with {_PREFIX}. Copy the whole code.")
    try:
        if len(word) > _MAX_CHARACTERS:
            raise ValueError("too long")
        packed = base64.urlsafe_b64decode(word.removeprefix(_PREFIX) + "===")
        parser = zlib.decompressobj()
        fields = json.loads(parser.decompress(packed, 4 * _MAX_CHARACTERS))
        found = JoinCode(**fields)
        if not parser.eof or not all(isinstance(value, str) and value for value in fields.values()):
            raise ValueError("incomplete")
    except (ValueError, TypeError, zlib.error) as e:
        raise IdentityError(f"the join code is damaged ({type(e).__name__}). Copy the whole code.") from None
    return found
