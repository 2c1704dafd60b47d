"""What a registry's reply asks for: a request to another address, or the same one later.  PURE"""

from __future__ import annotations

from urllib.parse import urljoin, urlsplit

from ...base.text.sanitize import one_line
from ...errors import ExportError

_SHOWN_CHARACTERS = 100


def is_redirect(status: int, method: str) -> bool:
    """Return whether a request is to be repeated at another address. After 303, a write has been answered."""
    return status in (301, 302, 307, 308) or (status == 303 and method in ("GET", "HEAD"))


def is_temporary(status: int) -> bool:
    """Return whether a request may succeed later."""
    return status in (408, 429) or (status >= 500 and status not in (501, 505))


def resolved(url: str, location: str) -> str:
    """Return the address that a reply from `url` names. Raises ExportError."""
    try:
        found = urljoin(url, location)
        if (address := urlsplit(found)).hostname and address.port != 0:
            return found
    except ValueError:
        pass
    raise ExportError(f"{host_of(url)} refers to an invalid address; ask its administrator to correct it")


def origin(url: str) -> tuple[str, str]:
    """Return scheme, host and port. Credentials are valid for one origin."""
    address = urlsplit(url)
    return address.scheme, address.netloc.lower().removesuffix(":443" if address.scheme == "https" else ":80")


def host_of(url: str) -> str:
    """Return host and port for a message. The rest of an address may contain a password or a signature."""
    return one_line(urlsplit(url).netloc.rpartition("@")[2], _SHOWN_CHARACTERS)
