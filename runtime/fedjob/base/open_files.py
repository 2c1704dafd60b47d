"""The limit on a process's open files, which include its connections."""

import contextlib
import resource

_ENOUGH = 65_536  # at a hard limit of a billion, child processes that close every descriptor would hang


def raise_limit() -> None:
    """Raise the soft limit. containerd 2 and systemd set 1,024, so peers could leave no descriptor for a file."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _ENOUGH if hard == resource.RLIM_INFINITY else min(hard, _ENOUGH)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
