"""Settings of a console for a team: the section `console` of both charts and of `site.yaml`.  PURE"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from typing import Annotated, Final
from urllib.parse import urlsplit

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part

LOOPBACK_NAMES: Final = ("127.0.0.1", "localhost", "::1")

_Name = Annotated[str, Field(min_length=1, max_length=256, title="text")]
_File = Annotated[str, Field(max_length=1024, pattern=r"^/[^\x00]*$", title="an absolute path")]
_Namespaces = Annotated[tuple[DnsLabel, ...], Field(strict=False, min_length=1, max_length=256)]


class TeamSettings(Part):
    """The address of a console, and the OpenID Connect provider at which people log in."""

    url: str = Field(
        max_length=512,
        pattern=r"^https?://([A-Za-z0-9.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9_-]+)*/?$",
        title="a URL, such as https://fedjob.example.org",
        description="Address at which people open the console. Register URL/login as the client's redirect URI.",
    )
    issuer: str = Field(
        max_length=512,
        pattern=r"^https://[^\s?#]+$",
        title="an https URL",
        description="Issuer of the OpenID Connect provider, exactly as in its tokens.",
    )
    client_id: _Name = Field(description="ID of the console's client at the provider.")
    client_secret_file: _File | None = Field(
        default=None, description="File with the client's secret. Default: a public client."
    )
    ca_file: _File | None = Field(
        default=None, description="CA certificates of the provider, beside the system's. Default: none."
    )
    scopes: tuple[_Name, ...] = Field(
        default=("email", "profile"),
        strict=False,
        max_length=16,
        description="Scopes to request beside openid. Some providers need groups, or offline_access to renew a login.",
    )
    username_claim: _Name = Field(
        default="email",
        description="Claim with the person's name. With email, an address that is marked as unverified is refused.",
    )
    groups_claim: _Name = Field(default="groups", description="Claim of the ID token with the person's groups.")
    address: str = Field(
        default="127.0.0.1", max_length=64, description="IP address to listen on; 0.0.0.0 or :: for all."
    )
    port: int = Field(default=9781, ge=1, le=65_535, description="Port to listen on.")
    certificate_file: _File | None = Field(
        default=None, description="TLS certificate with its chain. Default: plain HTTP, behind a proxy with TLS."
    )
    key_file: _File | None = Field(default=None, description="Key of that certificate.")

    def _broken_rules(self) -> Iterator[Broken]:
        url = urlsplit(self.url)
        if url.scheme != "https" and url.hostname not in LOOPBACK_NAMES:
            yield Broken(("url",), self.url, "an https URL, as a login must not travel unencrypted")
        if (self.certificate_file is None) != (self.key_file is None):
            yield Broken(("keyFile",), self.key_file, "both certificateFile and keyFile, or neither")
        try:
            ipaddress.ip_address(self.address)
        except ValueError:
            yield Broken(("address",), self.address, "an IP address, such as 0.0.0.0")


class SiteConsole(TeamSettings):
    """The web console of a site, behind the organization's OpenID Connect login."""

    approvers: tuple[_Name, ...] = Field(
        strict=False,
        min_length=1,
        max_length=64,
        description="Groups whose members may read, approve, deny and stop jobs. No other person can log in.",
    )


class HubConsole(TeamSettings):
    """The web console of a hub, behind the organization's OpenID Connect login."""

    viewers: dict[_Name, _Namespaces] = Field(
        min_length=1, max_length=256, description="The namespaces whose jobs the members of each group may see."
    )
