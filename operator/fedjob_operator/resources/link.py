"""Messages between the operator of a site in another cluster and the hub's.  PURE

The site sends every request, over HTTPS. In each `Sync` it tells all that it has, and the reply corrects it. Lost,
repeated and reordered requests therefore do no harm. A message may have fields that an older version does not know, but
a `SiteJobSpec` may not: a site that cannot follow a part of an assignment must refuse it.

Each side announces its version, and rejects a release that it does not support.

Read a message with `parse`, which bounds the cost of an invalid one.
"""

from __future__ import annotations

import contextlib
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.fields import Count, DnsLabel, Note, Sha256Hex, Uid, Word
from fedjob.base.releases import explain_unsupported
from fedjob.base.text.sanitize import one_line

ENROL, RENEW, SYNC, SIGN = "/v1/enrol", "/v1/renew", "/v1/sync", "/v1/sign"
SUPERSEDED = "SupersededConnection"
RUNS_TWICE = "two installations of the site keep displacing each other, as after a copy of its home directory; stop one"
UNSUPPORTED = "UnsupportedVersion"  # the reason with which either side rejects the other's release
MOST_JOBS = 2048  # in one message
FEATURES = ("Submitter", "DeliverModel", "Study", "StudyScope")  # a hub of 0.5.0 sends these parts only on request
_LAST_UNANNOUNCED = "0.5.0"  # the last release without a version in `Enrol` and `Synced`

Jobs = Annotated[tuple[Uid, ...], Field(max_length=MOST_JOBS, fail_fast=True)]
Pem = Annotated[str, Field(max_length=16_384)]
Version = Annotated[str, Field(max_length=64)]


class Message(BaseModel):
    """Base class: camelCase on the wire, unknown fields are ignored."""

    model_config = ConfigDict(
        frozen=True, extra="ignore", alias_generator=to_camel, validate_by_name=True, serialize_by_alias=True
    )


def check_values(text: bytes, most: int) -> None:
    """Raise ValueError if JSON has more than about `most` values. Unlike parsing, this takes little time and memory."""
    unescaped = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    if unescaped.count(b'"') <= 4 * most:  # a key and a string for each value
        structure = b"".join(unescaped.split(b'"')[::2])
        if sum(map(structure.count, (b",", b"[", b"{"))) <= most:
            return
    raise ValueError(f"more than {most} JSON values")


def parse[M: Message](kind: type[M], text: bytes, most_values: int) -> M:
    """Return a message from another party. Raises ValueError with one printable line."""
    check_values(text, most_values)
    try:
        return kind.model_validate_json(text)
    except ValidationError as e:
        wrong = e.errors(include_url=False, include_input=False)[0]
        raise ValueError(one_line(f"{'.'.join(map(str, wrong['loc'])) or 'body'}: {wrong['msg']}", 512)) from None


def _valid_only(kind: type[Message], most: int) -> BeforeValidator:
    """Return a validator that drops the invalid entries of a list, so that none of them fails the others."""

    def keep(given: object) -> tuple[Message, ...]:
        if not isinstance(given, list | tuple) or len(given) > most:
            raise ValueError(f"expected a list of at most {most} entries")
        found = []
        for entry in given:
            with contextlib.suppress(ValidationError):
                found.append(kind.model_validate(entry))
        return tuple(found)

    return BeforeValidator(keep)


class Enrol(Message):
    """Request for the first certificate. secret: of the join code. request: for a certificate, in PEM.

    version: the site's. A site that announces none is judged by its first `Sync`, and keeps its certificate.
    """

    site: DnsLabel
    secret: Annotated[str, Field(min_length=16, max_length=128)]
    request: Pem
    cluster: Uid
    version: Version = _LAST_UNANNOUNCED


class Renew(Message):
    """Request for the next certificate, for another key.

    certificate: the present one, which may have expired. signature: of `request` by its key, in base64.
    """

    request: Pem
    cluster: Uid
    certificate: Pem
    signature: Annotated[str, Field(max_length=256)]


class Trust(Message):
    """The hub's trust bundle in PEM, and the fingerprint of the CA that signs."""

    issuer: Annotated[str, Field(max_length=64)]
    bundle: Pem


class Issued(Message):
    """A certificate in PEM."""

    certificate: Pem
    trust: Trust


class Refused(Message):
    """Body of a response with an error. reason: one word. key: digest of the key that waits for approval."""

    reason: Word
    message: Note = ""


class Sign(Message):
    """Request for the certificate of a job's client. job: UID of the FederatedJob."""

    job: Uid
    cluster: Uid
    request: Pem


class Held(Message):
    """A SiteJob at the site. digest: of its assignment.

    status: empty if the site has not evaluated this assignment yet, or has reported the same before.
    """

    job: Uid
    digest: Sha256Hex
    status: Annotated[dict[str, Any], BeforeValidator(lambda given: given if isinstance(given, dict) else {})] = Field(
        default_factory=dict
    )


class Sync(Message):
    """All that a site has. epoch: from the previous reply, 0 at the start of a connection.

    bundle: digest of its trust bundle. address: of the hub, as the site knows it. unknown: jobs that the last reply
    called so. wait: seconds to wait for changes. uninstalled: the site's release or namespace is being deleted.
    features: always `FEATURES`. paused: jobs that the last reply called so. catalog_digest: of what the site publishes,
    "" for nothing. catalog: that publication, if the last reply had another digest.
    """

    epoch: Count = 0
    cluster: Uid
    version: Version
    bundle: Annotated[str, Field(max_length=64)] = ""
    address: Annotated[str, Field(max_length=512)] = ""
    held: Annotated[tuple[Held, ...], _valid_only(Held, MOST_JOBS)] = ()
    unknown: Jobs = ()
    paused: Jobs = ()
    wait: Annotated[float, Field(ge=0, le=60)] = 0
    uninstalled: bool = False
    catalog_digest: Annotated[str, Field(max_length=64)] = ""
    catalog: str | None = None
    features: Annotated[tuple[Annotated[str, Field(max_length=64)], ...], Field(max_length=64, fail_fast=True)] = ()


class Assignment(Message):
    """A SiteJob that the site should have. spec: without default values. complete, ended: it has that annotation."""

    name: DnsLabel
    digest: Sha256Hex
    spec: dict[str, Any]
    complete: bool = False
    ended: bool = False


class Synced(Message):
    """What a site has to change.

    assign: missing and changed jobs. remove: jobs that have been deleted. unknown: jobs that the hub does not know, as
    after it was restored from a backup. again: jobs whose status the hub could not store. trust: if it has changed.
    address: at which the site reaches the hub. paused: jobs to keep without pods, as the hub is restoring them.
    catalog_digest: of the site's publication as the hub has it. version: the hub's.
    """

    epoch: Count
    assign: Annotated[tuple[Assignment, ...], _valid_only(Assignment, 64)] = ()
    remove: Jobs = ()
    unknown: Jobs = ()
    paused: Jobs = ()
    again: Jobs = ()
    trust: Trust | None = None
    catalog_digest: Annotated[str, Field(max_length=64)] | None = None
    address: Annotated[str, Field(max_length=512)] = ""
    version: Version = ""


def explain_unsupported_site(version: str) -> str | None:
    """Return why the hub rejects a site of this version, None if it supports the site."""
    return explain_unsupported("the site", version, "upgrade the site, which then reconnects by itself")


def explain_unsupported_hub(reply: Synced) -> str | None:
    """Return why a site rejects the hub that has sent this reply, None if it supports the hub."""
    version = reply.version
    if not version and reply.catalog_digest is not None:  # every reply of 0.5.0 has this field, and no older one
        version = _LAST_UNANNOUNCED
    return explain_unsupported("the hub", version, "ask its administrator to upgrade the hub")


def assignment(name: str, digest: str, spec: SiteJobSpec, *, complete: bool = False, ended: bool = False) -> Assignment:
    """Return a SiteJob for its site, without the decision of the site's administrator. digest: changes with the spec.

    Default values are left out, so that a site with another release does not reject fields that the job does not use.
    """
    plain = spec.model_dump(mode="json", exclude_defaults=True, exclude={"approval"})
    plain["workflow"]["type"] = spec.workflow.type  # even the default, as in the digest of an approval
    return Assignment(name=name, digest=digest, spec=plain, complete=complete, ended=ended)
