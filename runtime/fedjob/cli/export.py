"""`fedjob export`: a final model with its lineage and model card, to a directory, S3, an OCI registry or MLflow."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ..api import can_be_job
from ..base.progress import bar
from ..base.terminal import emit, say, say_error
from ..base.text.formatting import bytes_text, plural
from ..cluster.access import needs
from ..cluster.errors import EXIT_USAGE
from ..errors import ConfigError, ExportError, FedJobError
from .cluster.options import Context, Image, Kubeconfig, Namespace
from .cluster.runner import from_cluster, refuse
from .options import BestOption, Output, OutputOption

if TYPE_CHECKING:
    from ..cluster.client import Connection
    from ..results.export.contents import Contents, Options
    from ..results.export.target import DirectoryTarget, MlflowTarget, OciTarget, S3Target, Target

EXIT_CODES = (
    "Exit codes: 0 success, 2 invalid run folder, target or option, 3 target or cluster unreachable, or request "
    "denied, 130 interrupted."
)
_EXIT_REGISTRY = 3
_CARD_BYTES = 1 << 20

Upload = Callable[["Contents", bytes | None], str]  # takes the files and the card; returns their reference


def export(
    run: Annotated[
        str, typer.Argument(metavar="RUN", help="Run folder, or name of a job on a cluster.", show_default=False)
    ],
    target: Annotated[
        str,
        typer.Argument(
            metavar="TARGET",
            help="`./DIRECTORY`, `s3://BUCKET/PREFIX`, `oci://HOST/REPOSITORY:TAG` or `mlflow:NAME`.",
            show_default=False,
        ),
    ],
    plain_http: Annotated[bool, typer.Option("--plain-http", help="Reach the OCI registry without TLS.")] = False,
    output: Annotated[Output, OutputOption] = "table",
    image: Image = "",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
    best: Annotated[bool, BestOption] = False,
    card: Annotated[
        Path | None, typer.Option("--card", metavar="FILE", help="Completed model card to export as README.md.")
    ] = None,
    no_card: Annotated[bool, typer.Option("--no-card", help="Export no model card.")] = False,
    merge: Annotated[bool, typer.Option("--merge", help="Merge the adapter into its base model.")] = False,
    base: Annotated[
        Path | None, typer.Option("--base", metavar="DIR", help="Folder of the base model. Default: spec.model.base.")
    ] = None,
    files: Annotated[
        Path | None,
        typer.Option(
            "--files", metavar="DIR", help="Folder with a configuration or tokenizer to use instead of the job's."
        ),
    ] = None,
    raw: Annotated[
        bool, typer.Option("--raw", help="Export the job's tensors without loading the base model.")
    ] = False,
    convert: Annotated[
        Path | None,
        typer.Option(
            metavar="SCRIPT", help="Python script that gets the export's folder, and adds the files of another format."
        ),
    ] = None,
) -> None:
    """Export a final model to a directory, S3, an OCI registry or MLflow, and print its reference there.

    The model carries its lineage: job, images, rounds, sites and data versions. Its model card, README.md, adds the
    study, the evaluation and the privacy protections. The job's code and variables are not exported. The
    results of a job on a cluster are first downloaded to a folder in runs/.

    A Hugging Face model gets its configuration and tokenizer, so that `from_pretrained` loads it.

    Example: `fedjob export runs/mnist-01 oci://registry.example.com/models/mnist:v1`

    From a cluster, as a new version of a registered model: `fedjob export digits mlflow:digits -n team-a`

    An OCI registry gets the credentials of `docker login` or `oras login`. For MLflow, set `MLFLOW_TRACKING_URI` and
    `MLFLOW_TRACKING_TOKEN`, or `MLFLOW_TRACKING_USERNAME` and `MLFLOW_TRACKING_PASSWORD`. For S3, set the
    usual variables, such as `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_ENDPOINT_URL`.
    """
    from ..results.export.contents import Options
    from ..results.export.target import DirectoryTarget, parse_target
    from ..results.run_folder import is_run
    from ..results.series_folder import is_series, list_runs

    here = not (namespace or context or kubeconfig)
    local = here and is_run(Path(run))
    if here and not local and is_run(Path("runs", run)):
        refuse(f"{run}: not a run folder; did you mean runs/{run}?")
    if here and is_series(Path(run)):
        refuse(f"{run}: has several runs; name one, such as {next(iter(list_runs(Path(run))), f'{run}/JOB-01')}")
    if not local and not can_be_job(run):
        refuse(f"{run}: expected {'a run folder such as runs/mnist-01, or ' if here else ''}the name of a job")
    if card and no_card:
        refuse("--card and --no-card exclude each other; pass only one")
    try:
        own_card = _read_card(card) if card else None
        parsed = parse_target(target)
        destination = Path(parsed.path) if isinstance(parsed, DirectoryTarget) else None
        options = Options(merge, raw, base, files, destination, convert)
        options.check()
        upload = _upload_to(parsed, plain_http=plain_http, keep_card=card is None)
        folder = Path(run) if local else _downloaded(run, image, namespace, context, kubeconfig, best=best)
        _export(folder, upload, output, own_card, options, best=best, no_card=no_card)
    except FedJobError as e:
        refuse(str(e), _EXIT_REGISTRY if isinstance(e, ExportError) else EXIT_USAGE)


def _read_card(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            card = file.read(_CARD_BYTES + 1)
        if len(card) > _CARD_BYTES:
            raise ConfigError(f"--card: {path} is too large, expected at most {bytes_text(_CARD_BYTES)}")
        card.decode()
    except OSError as e:
        raise ConfigError(f"--card: cannot read {path}: {e.strerror}") from e
    except UnicodeDecodeError as e:
        raise ConfigError(f"--card: {path} is not UTF-8 text; save it with that encoding") from e
    return card


def _downloaded(
    name: str, image: str, namespace: str | None, context: str | None, kubeconfig: Path | None, *, best: bool
) -> Path:
    async def work(cluster: Connection) -> Path:
        from ..cluster.downloads.results import download_for_export
        from ..cluster.kept.deleted_job import open_job

        async with open_job(cluster, name, image) as job:
            return await download_for_export(cluster, job, image, best=best)

    before = "" if namespace or context or kubeconfig else f"{name}: no such run folder; as a job on a cluster: "
    try:
        return from_cluster(kubeconfig, context, namespace, work, before, needs=needs.job_files(name))
    except OSError as e:
        refuse(f"cannot download {name} to runs/: {e.strerror or e}; export from another folder")


def _export(
    folder: Path, upload: Upload, output: Output, card: bytes | None, options: Options, *, best: bool, no_card: bool
) -> None:
    from ..results.export.card import is_card_of, render_card
    from ..results.export.contents import prepare
    from ..results.export.source import MODEL_FILE, read_run
    from ..telemetry import missing_sites
    from ..telemetry.records import BEST_FILE

    with bar("verifying") as tell:
        run = read_run(folder, tell, best=best)
    lineage = run.lineage
    if card is not None and not is_card_of(card, lineage):
        raise ConfigError(
            f"--card: the card lacks this model's digest, {lineage.model.digest}; export the model to a directory, "
            "and complete the README.md there"
        )
    facts = bytes_text(lineage.model.size_bytes), plural(lineage.rounds, "round"), plural(len(lineage.sites), "site")
    say_error(f"exporting {folder}: {', '.join(facts)}")
    if missing := run.find_missing_sites():
        say_error(f"warning: {missing_sites.describe(missing, 'the model')}")
    with prepare(run, folder / (BEST_FILE if best else MODEL_FILE), options, say_error) as contents:
        if card is None and not no_card:
            card = render_card(replace(run, lineage=contents.lineage)).encode()
        reference = upload(contents, card)
    if output == "json":
        emit(json.dumps({"reference": reference, "lineage": json.loads(contents.lineage.document())}, indent=2) + "\n")
    else:
        say(reference)


def _upload_to(target: Target, *, plain_http: bool, keep_card: bool) -> Upload:
    """Load the target's library and settings, so that a missing one shows before a long download."""
    from ..results.export.target import DirectoryTarget, MlflowTarget, OciTarget, S3Target

    try:
        if isinstance(target, OciTarget):
            return _to_oci(target, "http" if plain_http else "https", keep_card=keep_card)
        if plain_http:
            refuse("--plain-http: only for oci:// targets; MLFLOW_TRACKING_URI and AWS_ENDPOINT_URL name their scheme")
        if isinstance(target, DirectoryTarget):
            return _to_directory(target, keep_card=keep_card)
        if isinstance(target, S3Target):
            return _to_s3(target, keep_card=keep_card)
        return _to_mlflow(target, keep_card=keep_card)
    except ModuleNotFoundError as e:
        extra = {OciTarget: "oci", S3Target: "s3", MlflowTarget: "mlflow"}[type(target)]
        refuse(f"this target needs the package {e.name}: pip install 'fedjob[{extra}]'")


def _to_directory(target: DirectoryTarget, *, keep_card: bool) -> Upload:
    from ..results.export import directory

    def upload(contents: Contents, card: bytes | None) -> str:
        directory.write(Path(target.path), contents, card, keep_card=keep_card)
        return str(Path(target.path))

    return upload


def _to_s3(target: S3Target, *, keep_card: bool) -> Upload:
    from ..results.export import s3

    bucket = s3.Bucket(target)

    def upload(contents: Contents, card: bytes | None) -> str:
        with bar("uploading") as tell:
            s3.write(bucket, contents, card, tell, keep_card=keep_card)
        return target.url

    return upload


def _to_oci(target: OciTarget, scheme: str, *, keep_card: bool) -> Upload:
    from ..results.export import oci, oci_client, oci_login, source

    repository = oci_client.Repository(target, scheme, oci_login.find_login(target.login_names), say_error)

    def upload(contents: Contents, card: bytes | None) -> str:
        size = contents.lineage.model.size_bytes
        with bar("uploading", size) as tell:
            reference = oci.push(repository, source.Blocks(contents.model, tell), contents, card, keep_card=keep_card)
            tell(size, size)  # also if the registry had the model
        return reference

    return upload


def _to_mlflow(target: MlflowTarget, *, keep_card: bool) -> Upload:
    from ..base.screen import console
    from ..results.export import mlflow_registry

    client = mlflow_registry.connect()

    def upload(contents: Contents, card: bytes | None) -> str:
        with console(stderr=True).status("uploading"):  # MLflow's client does not count bytes
            return mlflow_registry.register(client, target.name, contents, card, keep_card=keep_card)

    return upload
