"""The files that `fedjob.read_table` and `fedjob data` open. The package `tables` itself opens none."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from ..errors import ConfigError
from .tables.options import Options

if TYPE_CHECKING:
    import pandas as pd

    from .tables.schema import Schema

_PACKAGES = {"pandas": "pandas", "pyarrow": "pyarrow", "python_calamine": "python-calamine"}
MOST_SCHEMA_BYTES = 16 * 2**20


def check_arguments(columns: object, text: Sequence[str], schema: object, others: Mapping[str, Any]) -> Options:
    """Return the options of a call of `fedjob.read_table`. Raises TypeError or ValueError for a wrong argument."""
    if isinstance(columns, str) or isinstance(text, str):
        raise TypeError('read_table(): columns and text are lists of names, such as ["age"]')
    if schema is not None and len(text):
        raise TypeError('read_table(): pass either schema or text; in a schema, text has the type "string"')
    try:
        return Options.from_arguments(others)
    except (TypeError, ValueError) as e:
        raise type(e)(f"read_table(): {e}") from None


def read_table(
    path: str | os.PathLike[str],
    columns: Sequence[str] | None,
    text: Sequence[str],
    schema: str | os.PathLike[str] | Mapping[str, Any] | None,
    options: Options,
) -> pd.DataFrame:
    """Return the table in a file; see `fedjob.read_table`. Raises OSError, ValueError or ConfigError."""
    with require_packages("read_table()"):
        if schema is None:
            from .tables import reading

            with open_table(Path(path)) as file:
                return reading.read(file, columns, text, options)

        from .tables import validation

        agreed = load_schema(schema)
        if unknown := [name for name in (() if columns is None else columns) if name not in agreed.names]:
            raise ValueError(f'columns names "{unknown[0]}", which is not a field of the schema')
        with open_table(Path(path)) as file:
            return validation.read(file, agreed, columns, options)


def load_schema(schema: str | os.PathLike[str] | Mapping[str, Any]) -> Schema:
    """Return the schema in a JSON or YAML file, or in a mapping. Raises OSError, or ValueError with the file's name."""
    from .tables.schema import build_schema, parse_schema

    if isinstance(schema, Mapping):
        with _name_errors("schema"):
            return build_schema(dict(schema))
    path = Path(schema).expanduser()
    with path.open("rb") as file, _name_errors(path.name):
        content = file.read(MOST_SCHEMA_BYTES + 1)
        if len(content) > MOST_SCHEMA_BYTES:
            raise ValueError(f"a schema has at most {MOST_SCHEMA_BYTES // 2**20} MiB; is this the data file?")
        return parse_schema(content, is_yaml=path.suffix.lower() in (".yaml", ".yml"))


@contextmanager
def open_table(path: Path) -> Iterator[IO[bytes]]:
    """Open a table's file. Raises OSError. A ValueError from the block gets the file's name."""
    with path.expanduser().open("rb") as file, _name_errors(path.name):
        try:
            yield file
        except MemoryError:
            raise ValueError("not enough memory for this table; read fewer columns, or give the site more") from None


@contextmanager
def require_packages(caller: str) -> Iterator[None]:
    """Turn the block's failure to import a package of the extra `tables` into a ConfigError."""
    try:
        yield
    except ModuleNotFoundError as e:
        package = _PACKAGES.get(str(e.name).partition(".")[0])
        if package is None:
            raise
        raise ConfigError(
            f"{caller} needs the package {package}; install fedjob[tables], or add {package} to the requirements of "
            "the job's image"
        ) from None


@contextmanager
def _name_errors(name: str) -> Iterator[None]:
    try:
        yield
    except ValueError as e:
        raise ValueError(f"{name}: {e}") from None
