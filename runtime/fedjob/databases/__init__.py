"""Datasets in databases: a job's query becomes a Parquet file, its snapshot, before the job's script starts.

`snapshot` takes one, through the `connection` to a database and the module of its dialect. Only `erase` works without
the extra `databases`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ..errors import ConfigError

_PACKAGES = ("sqlalchemy", "psycopg", "pymysql", "pymssql", "pyarrow")


@contextmanager
def require_packages() -> Iterator[None]:
    """Turn the block's failure to import a package of the extra `databases` into a ConfigError."""
    try:
        yield
    except ModuleNotFoundError as e:
        package = str(e.name).partition(".")[0]
        if package not in _PACKAGES:
            raise
        raise ConfigError(f"a database needs the package {package}; install fedjob[databases]") from None
