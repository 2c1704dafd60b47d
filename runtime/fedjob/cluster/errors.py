"""Errors of operations on a cluster, as one line with the cause and the remedy.  PURE"""

from __future__ import annotations

import difflib
import signal
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from .. import __version__
from ..api import refusal
from ..base.text.sanitize import one_line
from ..errors import FedJobError
from .access.rights import Denial, Right, parse_denial, remedy

EXIT_USAGE, EXIT_CLUSTER, EXIT_TIMEOUT = 2, 3, 4
_WHOLE_OBJECT = 'is invalid: <nil>: Invalid value: "object": '


class ClusterError(FedJobError):
    """An operation on a cluster failed. The message is one line, with the cause and the remedy."""

    exit_code = EXIT_CLUSTER


class AccessDenied(ClusterError):  # noqa: N818 - a response
    """The cluster rejects your credentials, or you lack a permission."""


class JobNotFound(ClusterError):  # noqa: N818 - a state
    """The job does not exist, was deleted, or was replaced by another job of the same name."""


class JobRejected(ClusterError):  # noqa: N818 - a state
    """The job, its code or its initial model cannot be sent to a cluster as it is."""

    exit_code = EXIT_USAGE


class JobStateError(ClusterError):
    """The job's state does not allow the operation, such as resuming a complete job or downloading a running one."""


class TargetExists(ClusterError):  # noqa: N818 - a state
    """A download would overwrite other files."""

    exit_code = EXIT_USAGE


class WaitTimeout(ClusterError, TimeoutError):  # noqa: N818 - an event
    """The timeout has passed. The job continues."""

    exit_code = EXIT_TIMEOUT


class Unreachable(ClusterError):  # noqa: N818 - a state
    """The API server did not respond, or is temporarily unavailable."""


class StreamCut(ClusterError):  # noqa: N818 - an event
    """A stream ended before it was complete. A retry may resume it."""


@dataclass
class ExecFailed(Exception):  # noqa: N818 - an event
    """A command in a pod failed. words: the end of its stderr."""

    exit_code: int
    words: str

    @property
    def killed(self) -> bool:
        """Whether the command was killed, as it is when its pod is deleted."""
        return self.exit_code == 128 + signal.SIGKILL


@dataclass
class ApiFailure(Exception):  # noqa: N818 - a response
    """An HTTP error from the API server. what: the request in words, e.g. "list pods in namespace team-a".

    status: HTTP code. reason, message, details: of the Status in the response.
    """

    status: int
    reason: str
    message: str
    what: str
    details: Mapping[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.what}: {self.status} {self.reason}: {self.message}"

    @property
    def passing(self) -> bool:
        """Whether the error is transient: the API server or the node behind it is down or overloaded."""
        return self.status == 429 or (self.status >= 500 and not self.unknown_field)

    @property
    def denial(self) -> Denial | None:
        """The permission that the user lacks, if that is the error."""
        return parse_denial(self.message) if self.status == 403 else None

    @property
    def unknown_field(self) -> str:
        """The path of the field that the cluster's definitions lack, if that is the error."""
        return refusal.unknown_field(self.message)

    @property
    def no_such_kind(self) -> bool:
        """Whether the API server does not know the resource type, as opposed to the object."""
        return self.status == 404 and not self.details.get("name")


def explained(failure: ApiFailure, server: str, lacking: Sequence[Right] = ()) -> str:
    """Return the error as one line for people. server: the API server's address. lacking: as in `remedy`."""
    said = one_line(failure.message.strip() or failure.reason or f"HTTP {failure.status}")
    if failure.status == 401:
        return f"{server} rejected your credentials (401 Unauthorized); log in again, or choose another --context"
    if failure.denial is not None:
        return f"not allowed to {one_line(failure.what)}: {remedy(failure.denial, lacking)}"
    if failure.no_such_kind and "fedjob.dev" in failure.what:
        return f"{server} does not know FederatedJobs; install fedjob there, or choose another --context"
    if failure.unknown_field:
        return (
            f"{one_line(failure.unknown_field)}: the cluster's CRDs are older than fedjob {__version__}, and lack this "
            f"field; ask its administrator to upgrade fedjob there, with the CRDs: {refusal.APPLY_CRDS}"
        )
    if failure.status == 422 and _WHOLE_OBJECT in said:  # a rule of the definitions, and no matter of rights
        return f"the cluster refused to {failure.what.partition(' (')[0]}: {said.partition(_WHOLE_OBJECT)[2]}"
    if failure.status in (400, 403, 422):
        return f"the cluster refused to {failure.what}: {said}"
    if failure.status == 409:
        return f"conflict with a concurrent change; try again: {said}"
    if failure.passing:
        return f"the cluster temporarily cannot {failure.what}; try again: {said}"
    return f"cannot {failure.what}: {said}"


def classify(failure: ApiFailure) -> type[ClusterError]:
    """Return the public error for a response of the API server."""
    if failure.status == 401 or failure.denial is not None:
        return AccessDenied
    return Unreachable if failure.passing else ClusterError


def unreachable(server: str, why: str) -> str:
    """Return the message for an API server that does not respond."""
    return f"cannot reach {server}: {one_line(why)}; check that the cluster is up, or choose another --context"


def not_found(name: str, namespace: str, there: Collection[str] | None, elsewhere: Collection[str]) -> str:
    """Return the message for a missing job.

    there: the namespace's jobs, None if they are unknown. elsewhere: namespaces that have a job of this name.
    """
    said = f"no job {name} in namespace {namespace}"
    if elsewhere:
        return f"{said}; there is one in {', '.join(sorted(elsewhere)[:3])}: use -n"
    if there is None:
        return said
    near = difflib.get_close_matches(name, there, n=3, cutoff=0.6)
    if near:
        return f"{said}; did you mean {' or '.join(near)}?"
    if there:
        listed = sorted(there)
        more = f" and {len(listed) - 5} more" if len(listed) > 5 else ""
        return f"{said}; it has {', '.join(listed[:5])}{more}"
    return f"{said}, which has no jobs; list those of all namespaces with: fedjob get -A"
