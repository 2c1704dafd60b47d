"""FederatedSite: the registration of a site at the hub, in the operator's namespace."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import (
    Address,
    Broken,
    Count,
    DnsLabel,
    ImageName,
    Part,
    ServerName,
    Sha256Hex,
    Timestamp,
    Uid,
)
from fedjob.api.v1alpha1.job import SERVER_NAME
from fedjob.api.v1alpha1.metadata import ObjectMetadata
from fedjob.api.v1alpha1.work import WorkStatus


class LocalSite(Part):
    """Settings of a site in the hub's own cluster."""

    namespace: DnsLabel | None = Field(
        default=None,
        description="Namespace of the site's SiteJobs, SitePolicy and data. It is immutable. Default: the "
        "namespace of each job.",
    )


class Invitation(Part):
    """The join code with which a site in another cluster enrols."""

    secret_digest: Sha256Hex = Field(description="SHA-256 of the code's secret, which the hub does not know.")
    expires_at: Timestamp = Field(description="Time until which a site can use the code for the first time.")


class RemoteSite(Part):
    """Settings of a site in another cluster."""

    invitation: Invitation | None = Field(
        default=None, description="Present join code, written by `fedjob site invite`. A new one replaces it."
    )
    approved_key: Sha256Hex | None = Field(
        default=None,
        description="SHA-256 of the public key with which the site enrolled, written by `fedjob site approve`. The "
        "site gets its certificate once this is the key in status.enrolment.requestedKey.",
    )


class SiteSpec(Part):
    """Registration of the site at the hub."""

    type: Literal["Local", "Remote"] = Field(
        default="Local",
        description="Location of the site. It is immutable. Local: in the hub's own cluster. Remote: in another "
        "cluster, whose operator connects to the hub.",
    )
    approved: bool = Field(
        default=False,
        description="Whether the hub may place jobs at the site. The site's own consent is its SitePolicy.",
    )
    display_name: str | None = Field(
        default=None, max_length=253, title="text", description="Human-readable name of the organization."
    )
    allowed_namespaces: tuple[DnsLabel, ...] = Field(
        default=(), strict=False, max_length=256, description="Namespaces whose jobs may use the site. Default: none."
    )
    local: LocalSite = Field(default_factory=LocalSite, description="Settings of a site in the hub's own cluster.")
    remote: RemoteSite = Field(default_factory=RemoteSite, description="Settings of a site in another cluster.")


class Enrolment(Part):
    """Identity of a site in another cluster. Each certificate has a new key, and the previous one requests it."""

    invitation: Sha256Hex | None = Field(
        default=None, description="spec.remote.invitation.secretDigest of the code that the site has used."
    )
    requested_key: Sha256Hex | None = Field(
        default=None, description="SHA-256 of the public key that was first to use the join code."
    )
    other_key: Sha256Hex | None = Field(
        default=None, description="SHA-256 of another public key that has tried the same join code since."
    )
    cluster_uid: Uid | None = Field(default=None, description="UID of the site's namespace in its own cluster.")
    key: Sha256Hex | None = Field(default=None, description="SHA-256 of the public key of the present certificate.")
    previous_key: Sha256Hex | None = Field(
        default=None, description="SHA-256 of the public key that requested the present certificate."
    )
    enrolled_at: Timestamp | None = Field(
        default=None, description="Start of validity of the first certificate since the last join code."
    )
    forked_key: Sha256Hex | None = Field(
        default=None,
        description="SHA-256 of a second public key for which the site's previous identity has requested a "
        "certificate. Set if two installations use the same identity.",
    )
    issuer: str | None = Field(
        default=None,
        max_length=64,
        title="text",
        description="Fingerprint of the CA that signed the present certificate.",
    )
    not_before: Timestamp | None = Field(default=None, description="Start of validity of the present certificate.")
    not_after: Timestamp | None = Field(default=None, description="Expiry time of the present certificate.")


class SentJob(Part):
    """A job that was sent to a site in another cluster."""

    uid: Uid = Field(description="UID of the FederatedJob.")
    namespace: DnsLabel = Field(description="Namespace of the FederatedJob.")


class Connection(Part):
    """Connection of a site in another cluster."""

    address: Address | None = Field(
        default=None, description="Address that the site must be able to reach. No other connection is needed."
    )
    server_names: tuple[ServerName, ...] | None = Field(
        default=None,
        strict=False,
        max_length=8,
        description="Names that connections to this address carry (SNI), for firewalls that filter by them.",
    )
    ca_bundle: str | None = Field(
        default=None, max_length=16_384, title="text", description="The hub's CA certificates, in PEM."
    )
    epoch: Count | None = Field(
        default=None, description="Number of the present connection. Requests of earlier ones are rejected."
    )
    version: str | None = Field(
        default=None, max_length=64, title="text", description="Version of the site's operator."
    )
    trust_bundle: str | None = Field(
        default=None, max_length=64, title="text", description="Digest of the hub's CA certificates that the site has."
    )
    uninstalled: bool | None = Field(
        default=None, description="Whether the site's operator has said that it is being uninstalled."
    )
    jobs: tuple[SentJob, ...] | None = Field(
        default=None,
        strict=False,
        max_length=4096,
        description="Jobs that were sent to the site and that it may still have.",
    )


class SiteChart(Part):
    """The Helm chart that a site in another cluster installs."""

    reference: ImageName | None = Field(
        default=None, description="Address of the chart, oci://…. Unset if the hub was installed from a clone."
    )
    version: str | None = Field(default=None, max_length=64, title="text", description="Version of the chart.")
    plain_http: bool | None = Field(default=None, description="Whether its registry has no TLS.")
    image: dict[DnsLabel, ImageName] = Field(
        default_factory=dict, max_length=4, description="Values of operator.image that the site must set."
    )


class SiteStatus(WorkStatus):
    """Observed state of the site."""

    enrolment: Enrolment | None = Field(default=None, description="Identity of a site in another cluster.")
    connection: Connection | None = Field(default=None, description="Connection of a site in another cluster.")
    chart: SiteChart | None = Field(default=None, description="The Helm chart that a site in another cluster installs.")


class FederatedSite(Part):
    """A site: an organization that trains on its own data."""

    api_version: Literal["fedjob.dev/v1alpha1"] = Field(description="API version of the resource.")
    kind: Literal["FederatedSite"] = Field(description="Kind of the resource.")
    metadata: ObjectMetadata = Field(description="Name of the site, as jobs refer to it.")
    spec: SiteSpec = Field(description="Registration of the site at the hub.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.metadata.name == SERVER_NAME:
            allowed = f"a name other than {SERVER_NAME}, which is reserved for the server of each job"
            yield Broken(("metadata", "name"), self.metadata.name, allowed)
