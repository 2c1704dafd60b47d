"""The inputs of the sites' models on disk, so that a restarted server compares a later site with the earlier ones."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from pathlib import Path

from ...base.files import atomic_write, remove_temporary
from ...model.inputs import Inputs, read_inputs
from ...telemetry.conditions import DISK_FULL

log = logging.getLogger("fedjob.server")

_FILE = "inputs.json"


class InputRecord:
    """The record of one attempt. A resumed job starts a new one, as its scripts or files may have been corrected."""

    def __init__(self, folder: Path, attempt: int) -> None:
        self._path = folder / _FILE
        self._attempt = attempt

    def load(self) -> dict[str, Inputs]:
        """Return the inputs by site; none if the file is missing or damaged, as every result states them again."""
        try:
            saved = json.loads(self._path.read_bytes())
            sites = saved["sites"] if saved["attempt"] == self._attempt else {}
            return {site: read_inputs(inputs) for site, inputs in sites.items()}
        except OSError, ValueError, TypeError, KeyError, AttributeError:
            return {}

    def save(self, by_site: Mapping[str, Inputs]) -> None:
        """Store the digests of the inputs, without the names of columns."""
        sites = {site: inputs.without_names().to_dict() for site, inputs in by_site.items()}
        try:
            remove_temporary(self._path)
            atomic_write(self._path, json.dumps({"attempt": self._attempt, "sites": sites}).encode())
        except OSError as e:
            log.warning("cannot store the sites' inputs: %s", e, extra={"condition": DISK_FULL})
