"""Limits on the base model of a job."""

from typing import Final

from .limit import Limit

_SCOPE: Final = "Base models"
_REFUSED: Final = "The submitter's command and each site refuse the base model"

BASE_FILES: Final = Limit(
    _SCOPE,
    "Files of a base model, and entries of each subdirectory",
    1024,
    "files",
    "The largest public models have a few hundred shards",
    f"{_REFUSED}. A larger subdirectory is left out with a warning",
)
BASE_NAME: Final = Limit(
    _SCOPE, "Path of a file in a base model", 128, "characters", "The list of files must fit in one chunk", _REFUSED
)
BASE_BYTES: Final = Limit(
    _SCOPE, "Size of a base model", 2 << 40, "bytes", "A trillion parameters in 16 bits", _REFUSED
)
BASE_TEXT_BYTES: Final = Limit(
    _SCOPE,
    "Size of a configuration or tokenizer file, and of the header of a weights file",
    64 << 20,
    "bytes",
    "These are read into memory; the largest tokenizers take about half of this",
    _REFUSED,
)
BASE_BYTES_PER_SECOND: Final = Limit(
    _SCOPE,
    "Part of a base model for which `spec.startDeadlineSeconds` is extended by one second",
    1 << 20,
    "bytes",
    "A site with 10 Mbit/s joins the first round, and no site can delay it without end",
    "The job starts without that site, or fails if it lacks a quorum",
)
