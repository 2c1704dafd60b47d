"""The subcommands of `fedjob data`. Those that read a table contact no hub."""

# ruff: noqa: ARG001 - typer needs a parameter for each option; `_collect_options` reads them from the context
from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ...base.terminal import emit, say, say_error
from ...base.text.formatting import plural
from ...errors import ConfigError
from ...tabular import table_files
from ...tabular.tables.options import Options
from ..cluster.options import Context, Kubeconfig, Namespace
from ..cluster.runner import from_cluster, refuse
from ..options import Output, OutputOption
from . import catalog
from . import options as file_options

if TYPE_CHECKING:
    from ...cluster.client import Connection
    from ...tabular.tables.schema import Schema
    from ...tabular.tables.validation import Checked
    from .findings import Overlap

EXIT_CODES = "Exit codes: 0 success, 1 a violation was found, 2 unreadable file or invalid schema, 130 interrupted."
_VIOLATED, _INVALID = 1, 2
_LISTED_ROWS = 100

app = typer.Typer(
    help="Read the sites' catalogs, draw mock rows, check tables against a schema, or draft one.",
    no_args_is_help=True,
    rich_markup_mode="markdown",
)

SchemaFile = Annotated[
    Path, typer.Argument(metavar="SCHEMA", help="Frictionless Table Schema, in JSON or YAML.", show_default=False)
]
DataFiles = Annotated[
    list[Path], typer.Argument(metavar="FILE...", help="One site's CSV, Excel or Parquet files.", show_default=False)
]
Keys = Annotated[
    list[str] | None,
    typer.Option(
        metavar="FIELD",
        help="Field whose values must not occur in two files, such as a patient ID. Repeatable. Default: the "
        "schema's unique keys.",
        show_default=False,
    ),
]
ListAll = Annotated[
    bool, typer.Option("--all", help=f"List every row of a violation, instead of the first {_LISTED_ROWS}.")
]


@app.command(epilog=EXIT_CODES)
def check(
    ctx: typer.Context,
    schema: SchemaFile,
    files: DataFiles,
    key: Keys = None,
    list_all: ListAll = False,
    output: Annotated[Output, OutputOption] = "table",
    missing: file_options.Missing = None,
    not_missing: file_options.NotMissing = None,
    decimal: file_options.Decimal = None,
    separator: file_options.Separator = None,
    encoding: file_options.Encodings = None,
    sheet: file_options.Sheet = None,
    header_line: file_options.HeaderLine = None,
    skip_lines: file_options.SkipLines = None,
    all_rows: file_options.AllRows = False,
    max_bytes: file_options.MaxBytes = None,
) -> None:
    """List every violation of a schema, and the keys that occur in more than one file.

    Pass a site's training and test files together to find test rows among the training rows. The output quotes
    values, so keep it at the site.

    Example: `fedjob data check schema.json patients.csv patients-test.csv`
    """
    with _exit_on_error("fedjob data check"):
        from . import findings

        options = _collect_options(ctx.params | {"encoding": None})
        encodings = _assign_encodings(encoding or [], files)
        options_by_path = {path: replace(options, encoding=encodings.get(path)) for path in files}
        agreed = table_files.load_schema(schema)
        keys = _choose_keys(key, agreed, schema)
        tables = _check_files(options_by_path, agreed)
        overlaps = list(findings.find_overlaps(tables, keys))

    if output == "json":
        emit(json.dumps(findings.to_document(tables, overlaps)) + "\n")
    else:
        _print_findings(tables, overlaps, most_rows=None if list_all else _LISTED_ROWS)
    if len(tables) < len(options_by_path):  # a file could not be read
        raise typer.Exit(_INVALID)
    if _has_violation(tables, overlaps):
        raise typer.Exit(_VIOLATED)


@app.command("schema", epilog=EXIT_CODES)
def draft(
    ctx: typer.Context,
    source: Annotated[
        str,
        typer.Argument(
            metavar="FILE", help="CSV, Excel or Parquet file, or the URL of a database.", show_default=False
        ),
    ],
    missing: file_options.Missing = None,
    not_missing: file_options.NotMissing = None,
    decimal: file_options.Decimal = None,
    separator: file_options.Separator = None,
    encoding: file_options.Encoding = None,
    sheet: file_options.Sheet = None,
    header_line: file_options.HeaderLine = None,
    skip_lines: file_options.SkipLines = None,
    all_rows: file_options.AllRows = False,
    max_bytes: file_options.MaxBytes = None,
) -> None:
    """Print a draft of a Frictionless Table Schema for a table.

    The draft's ranges and categories describe this file alone. Edit it before other sites get it.

    For a database, it prints the names and types of the columns that the account may read, and reads no row.

    Example: `fedjob data schema patients.csv > schema.json`
    """
    from ...local.paths import parse_data

    file = parse_data(source)
    if not isinstance(file, Path):
        _draft_database(source)
        return
    with _exit_on_error("fedjob data schema"):
        from ...tabular.tables.drafting import draft_schema, write_schema

        options = _collect_options(ctx.params)
        with table_files.open_table(file) as opened:
            drafted = draft_schema(opened, options)
    emit(write_schema(drafted))
    say_error(
        f"Drafted {plural(len(drafted['fields']), 'field')} from {file.name}. Before you share the schema, delete the "
        "fields that the study does not need, and replace this site's ranges and categories with the agreed ones."
    )
    if "primaryKey" not in drafted:
        say_error(
            "The schema has no primaryKey, so a template trains on every field. If one of them is an ID, delete it, "
            "or set PERSON in data.py to keep a person's rows together."
        )


def _draft_database(url: str) -> None:
    from .databases import draft_package

    with _exit_on_error("fedjob data schema"):
        text, count = draft_package(url)
    emit(text)
    say_error(f"Drafted {plural(count, 'table')}. Before you publish them, delete those that authors should not see.")


app.command(epilog=catalog.EXIT_CODES)(catalog.catalog)


@app.command(epilog=catalog.EXIT_CODES)
def mock(
    schema: Annotated[
        Path | None, typer.Argument(metavar="[SCHEMA]", help="Table Schema, in JSON or YAML.", show_default=False)
    ] = None,
    published: Annotated[
        str, typer.Option("--from", metavar="SITE/DATA", help="Use the schema in a site's catalog.", show_default=False)
    ] = "",
    into: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="For a database's schemas: create its tables here, such as sqlite:///mock.db.",
            show_default=False,
        ),
    ] = "",
    rows: Annotated[int, typer.Option(min=1, help="Number of rows.")] = 200,
    seed: Annotated[int, typer.Option(min=0, help="Seed. The same seed gives the same rows.")] = 0,
    missing_rate: Annotated[
        float, typer.Option(min=0, max=1, help="Share of missing values in the fields that are not required.")
    ] = 0.0,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Print random rows that are valid against a schema, as CSV.

    Each column is drawn independently within its constraints. The rows test a script, not a model.

    Example: `fedjob data mock schema.json > patients.csv`

    For a site's database: `fedjob data mock --from hospital-a/omop --into sqlite:///mock.db`
    """
    site, _, data = published.partition("/")
    if bool(schema) == bool(published) or (published and not data):
        refuse("expected either a schema's file, or --from SITE/DATA as `fedjob data catalog` lists them")

    async def fetch(cluster: Connection) -> Mapping[str, Any]:
        from ...cluster.catalogs.reading import find_schema

        return await find_schema(cluster, site, data)

    source = schema or from_cluster(kubeconfig, context, namespace, fetch, "")
    if into:
        from .databases import create_mock_database, read_tables

        with _exit_on_error("fedjob data mock"):
            tables = read_tables(source)
            create_mock_database(into, tables, rows, seed, missing_rate)
        say_error(f"Created {plural(len(tables), 'table')} with {plural(rows, 'row')} each.")
        return
    if isinstance(source, Mapping) and "fields" not in source:
        refuse(f"{published} is a database; create its tables with --into URL, such as --into sqlite:///mock.db")
    with _exit_on_error("fedjob data mock"):
        from ...tabular.tables.mock import draw_table

        table = draw_table(table_files.load_schema(source), rows, seed, missing_rate)
    emit(table)


def _collect_options(given: dict[str, Any]) -> Options:
    """Return the options of `file_options`, which both commands have under the names of their fields."""
    separator = "\t" if given["separator"] == "\\t" else given["separator"]
    return Options.from_arguments(given | {"separator": separator})


def _assign_encodings(given: Sequence[str], paths: Sequence[Path]) -> dict[Path, str]:
    """Return the encoding of each file for which --encoding names one. Raises ValueError."""
    common: dict[Path, str] = {}
    own: dict[Path, str] = {}
    for each in given:
        file, _, name = each.rpartition("=")
        if not file and common:
            raise ValueError("--encoding is repeated without a file; write --encoding FILE=NAME for each file")
        if not file:
            common = dict.fromkeys(paths, name)
        elif Path(file) in paths:
            own[Path(file)] = name
        else:
            raise ValueError(f"--encoding: {file} is not among the files to check; spell its path as you do there")
    return common | own


def _choose_keys(given: Sequence[str] | None, schema: Schema, schema_path: Path) -> list[tuple[str, ...]]:
    """Return the columns of each key: the fields of --key, or else the schema's keys. Raises ValueError."""
    if not given:
        return [columns for _, columns in schema.list_keys()]
    for name in given:
        if name not in schema.names:
            raise ValueError(f"--key {name}: not a field of {schema_path.name}")
    return [(name,) for name in given]


def _check_files(options_by_path: Mapping[Path, Options], schema: Schema) -> dict[str, Checked]:
    """Return the checked tables by their paths. Reports the files that cannot be read, and leaves them out."""
    from ...tabular.tables import validation

    tables = {}
    for path, options in options_by_path.items():
        try:
            with table_files.open_table(path) as file:
                tables[str(path)] = validation.check(file, schema, options)
        except (OSError, ValueError) as e:
            # An encoding for all files could garble the others, and so hide the keys that they share.
            _report(e, one_of_several=path if len(options_by_path) > 1 else None)
    return tables


def _print_findings(tables: Mapping[str, Checked], overlaps: Sequence[Overlap], most_rows: int | None) -> None:
    """Print the violations of each table, then the keys that tables share. most_rows: to list for each; None for all."""
    from . import findings

    for name, checked in tables.items():
        say("\n".join(findings.describe_table(name, checked, most_rows)))
    for overlap in overlaps:
        say("\n".join(findings.describe_overlap(overlap, most_rows)))


def _has_violation(tables: Mapping[str, Checked], overlaps: Sequence[Overlap]) -> bool:
    breaks_schema = any(checked.absent or checked.violations for checked in tables.values())
    return breaks_schema or any(overlap.is_violation for overlap in overlaps)


@contextmanager
def _exit_on_error(command: str) -> Iterator[None]:
    try:
        with table_files.require_packages(command):
            yield
    except BrokenPipeError:
        raise
    except (ConfigError, OSError, ValueError) as e:
        _report(e)
        raise typer.Exit(_INVALID) from None


def _report(error: Exception, one_of_several: Path | None = None) -> None:
    if isinstance(error, OSError) and error.filename:
        say_error(f"{error.filename}: {error.strerror}")
    else:
        say_error(file_options.respell_arguments(str(error), one_of_several))
