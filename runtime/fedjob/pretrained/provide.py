"""The program that gives a site the inputs and the base model of a job before its script starts.

It runs in the site's own image or on its machine, never in the job's image. `api.base_orders` has its exit codes.
"""

from __future__ import annotations

import argparse
import errno
import logging
import os
import signal
import sys
from functools import partial
from pathlib import Path
from typing import Final

from ..api import config
from ..api.base_orders import DISCONNECTED, INPUTS_PREFIX, MESSAGE_PREFIX, NO_ROOM, UNAVAILABLE, Census, Orders
from ..api.v1alpha1.inputs import AssignedInput
from ..base.text.sanitize import one_line
from ..errors import ConfigError, FedJobError
from ..telemetry.logs import as_json
from . import cache, contents, fetch
from .bundle import list_files
from .eviction import NoRoomError
from .inputs import InputBundle

log = logging.getLogger("fedjob")

_MESSAGE_BYTES: Final = 800


def main() -> int:
    """Provide the files that the command line names; return the exit code."""
    arguments = _parse_arguments()
    as_json(log)
    signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))  # PID 1 has no default action
    config.tune_malloc()
    site = config.read_site(arguments.config).model_copy(update={"tls": arguments.tls, "relay": arguments.relay})
    try:
        for pinned in arguments.input:
            _download_input(arguments.inputs, pinned, site)
    except (FedJobError, OSError) as e:
        log.error("cannot provide the inputs: %s", e.__cause__ or e)
        return _report(INPUTS_PREFIX, *_explain(e, "pods.stateClaim"))
    if arguments.orders is None:
        return 0
    try:
        if arguments.orders.quota_bytes is None:
            _verify_copy(arguments.folder, arguments.orders.digest)
        else:
            _fill_cache(arguments.folder, arguments.orders, arguments.census, site)
    except (FedJobError, OSError) as e:
        log.error("cannot provide the base model: %s", e.__cause__ or e)
        return _report(MESSAGE_PREFIX, *_explain(e, "bases.claim"))
    return 0


def _report(prefix: str, exit_code: int, message: str) -> int:
    sys.stderr.write(f"{prefix}{one_line(message, _MESSAGE_BYTES)}\n")
    return exit_code


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--orders", type=Orders.model_validate_json)
    parser.add_argument("--census", type=Census.model_validate_json)
    parser.add_argument("--folder", type=Path, help="the cache, or the site's copy")
    parser.add_argument("--input", action="append", default=[], type=AssignedInput.model_validate_json)
    parser.add_argument("--inputs", type=Path, help="folder that gets a folder for each input")
    parser.add_argument("--config", required=True, help="configuration of the job's client")
    parser.add_argument("--tls", required=True, type=Path, help="folder with the job's certificate")
    parser.add_argument("--relay", type=Path, help="Unix socket that leads to the server")
    return parser.parse_args()


def _download_input(parent: Path, pinned: AssignedInput, site: config.SiteConfig) -> None:
    assert pinned.digest is not None
    assert pinned.size is not None
    table_file = parent / f".{pinned.name}"
    fetch.download(site, pinned.digest, pinned.size, parent / pinned.name, table_file, InputBundle)
    table_file.unlink(missing_ok=True)


def _verify_copy(folder: Path, digest: str) -> None:
    fix = "the site's administrator can read why (bases.copies)"
    try:
        bundle, _ = cache.verify(folder, digest)
        uncovered = contents.describe_uncovered(list_files(folder), set(bundle.names))
    except OSError as e:
        raise ConfigError(f"the site's copy cannot be read; {fix}") from e
    except ConfigError as e:
        raise ConfigError(f"the site's copy is not exactly this model; {fix}") from e
    if uncovered:
        log.warning("%s in the site's copy; the script can read these files here, but not at other sites", uncovered)
    log.info("verified the site's copy of the base model; nothing to download")


def _fill_cache(folder: Path, orders: Orders, census: Census, site: config.SiteConfig) -> None:
    # Each dataset may have its own user. All who can write to the cache must be able to lock, resume and evict.
    os.umask(~folder.stat().st_mode & 0o077)
    cache.Cache(folder).provide(orders, census, partial(fetch.download, site, orders.digest, orders.size_bytes))


def _explain(error: FedJobError | OSError, volume: str) -> tuple[int, str]:
    """Return the exit code and the message for the hub, which has no path or address of the site.

    volume: the field of the site's policy that names the volume.
    """
    match error:
        case NoRoomError():
            return NO_ROOM, str(error)
        case ConfigError():
            return UNAVAILABLE, str(error)
        case OSError(errno=errno.ENOSPC | errno.EDQUOT):
            return NO_ROOM, f"the site's volume is full ({volume})"
        case OSError():
            fix = f"ask the site for a writable one with file locks ({volume})"
            return UNAVAILABLE, f"the site's volume fails: {error.strerror}; {fix}"
        case _:
            return DISCONNECTED, f"the site cannot download it from the job's server: {type(error).__name__}"


if __name__ == "__main__":
    sys.exit(main())
