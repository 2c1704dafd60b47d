"""The files of a job's input, which are pinned and delivered like those of a base model."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final, override

from ..api.limits import INPUT_BYTES
from ..base.text.formatting import bytes_text
from ..errors import ConfigError
from ..telemetry.records import STATISTICS_FILE
from ..telemetry.site_record import MODEL_FILE
from ..telemetry.table_csv import TABLES_FILE
from .bundle import Bundle

INPUT_FILES: Final = (MODEL_FILE, STATISTICS_FILE, TABLES_FILE)  # a site accepts no others
_HEADER_BYTES: Final = 1024  # more than the list of these files takes


class InputBundle(Bundle):
    """The files of an input in a directory."""

    noun = "input"
    repair = "restore the server's volume, or submit {job} again under another name"

    @classmethod
    def of_directory(cls, directory: Path) -> Bundle:
        """Return the input that consists of all files of a directory. Raises ConfigError and OSError."""
        return cls.of_files(directory, [path.name for path in directory.iterdir()])

    @override
    @staticmethod
    def check_sizes(sizes: Mapping[str, int]) -> None:
        for name in sizes.keys() - INPUT_FILES:
            raise ConfigError(f"has the file {name[:128]!a}, expected only {', '.join(INPUT_FILES)}")
        size_bytes = sum(sizes.values()) + _HEADER_BYTES
        if size_bytes > INPUT_BYTES.value:
            raise ConfigError(
                f"has {bytes_text(size_bytes)} of results, expected at most {bytes_text(INPUT_BYTES.value)}; pass a "
                "larger model as model.initial or model.base"
            )


def verify(directory: Path, digest: str | None) -> None:
    """Raise ConfigError unless a directory has exactly the files of an input."""
    try:
        found = InputBundle.of_directory(directory).compute_digests().base
    except OSError as e:
        raise ConfigError(f"{directory}: cannot read the job's input: {e.strerror}; restore it") from e
    except ConfigError as e:
        raise ConfigError(f"{directory}: {e}; restore it") from e
    if found != digest:
        raise ConfigError(f"{directory}: has changed since the job took it: digest {found}, expected {digest}")
