"""Errors of the bridge. No message quotes a value of a result, as it may leave the site.  PURE"""

from ...errors import FedJobError


class BridgeError(FedJobError):
    """The trainer has failed, its result is invalid, or the job needs more than a folder can carry."""


class IncompleteError(BridgeError):
    """A file is missing or does not parse. On a network file system, it may yet arrive."""
