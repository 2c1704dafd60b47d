"""`fedjob image`: its options and output. The other modules are imported when it runs."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ...api import FederatedJob
from ...base.program import program
from ...base.terminal import emit, say, say_error
from ...cluster.errors import EXIT_USAGE
from ...errors import FedJobError
from ...jobfile import JobFileError, parse_override
from ..cluster.options import Context, Kubeconfig, Namespace
from ..cluster.runner import from_cluster, refuse
from ..options import Output, OutputOption, Overrides

if TYPE_CHECKING:
    from ...cluster.client import Connection
    from .hub import Hub

EXIT_CODES = (
    "Exit codes: 0 success, 1 the build failed, 2 invalid job file, requirements or option, 3 registry or cluster "
    "unreachable, or request denied, 130 interrupted."
)

app = typer.Typer(help="Build training images with your own code and packages.", no_args_is_help=True)


JobFile = Annotated[Path, typer.Argument(metavar="FILE", help="Job file, as for `submit`.", show_default=False)]
Image = Annotated[
    str, typer.Argument(metavar="IMAGE", help="Where to push: REGISTRY/REPOSITORY[:TAG].", show_default=False)
]
Base = Annotated[
    str | None, typer.Option(help="Image to build on. Default: the hub's runtime image.", show_default=False)
]
Requirements = Annotated[
    list[Path] | None,
    typer.Option("--requirements", "-r", metavar="FILE", help="Install this file instead of the folder's. Repeatable."),
]
Extras = Annotated[
    list[str] | None, typer.Option(metavar="NAME", help="Also install this extra of pyproject.toml. Repeatable.")
]
Include = Annotated[
    list[str] | None,
    typer.Option(metavar="PATTERN", help="Also include these files or folders, e.g. 'assets/*.csv'. Repeatable."),
]
MaxMib = Annotated[int, typer.Option(min=1, help="Limit for the included files together, in MiB.")]
Platform = Annotated[str, typer.Option(help="Platform of the sites' nodes, e.g. linux/amd64.", show_default=False)]
EngineName = Annotated[
    Literal["buildah", "podman", "docker"] | None,
    typer.Option(help="Container engine. Default: the first that works.", show_default=False),
]
PlainHttp = Annotated[bool, typer.Option("--plain-http", help="Reach registries without verified TLS.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="List the files and print the Containerfile; build nothing.")]


@app.command(epilog=EXIT_CODES)
def build(
    job: JobFile, image: Image, base: Base = None, requirements: Requirements = None, extra: Extras = None,
    include: Include = None, max_mib: MaxMib = 50, platform: Platform = "", engine: EngineName = None,
    plain_http: PlainHttp = False, dry_run: DryRun = False, overrides: Overrides = None,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None, context: Context = None, kubeconfig: Kubeconfig = None,
) -> None:  # fmt: skip
    """Build an image from a job's folder and its requirements.txt or pyproject.toml, and push it.

    Prints the image's digest, and what the job and the sites' policies need to run it. The image gets the code and
    small configuration files; other files, such as data, only if --include selects them.

    Example: `fedjob image build job.yaml registry.example.com/team/digits`

    What would go in? `fedjob image build job.yaml registry.example.com/team/digits --dry-run`
    """
    with _errors_as_lines():
        from ...jobfile.job_series import load_jobs
        from . import build as steps
        from . import reference
        from .context import containerfile
        from .engine import Engine, working

        target = reference.target(image)
        *earlier, parsed = load_jobs(job, [parse_override(text) for text in overrides or []])
        folder = job.resolve().parent
        found = steps.sources(parsed, folder, requirements or [], extra or [], include or [], max_mib * 2**20)
        if "namespace" in parsed.metadata.model_fields_set:
            namespace = parsed.metadata.namespace
        if base is None:
            hub = _hub(kubeconfig, context, namespace)
            base = reference.checked_base(hub.runtime_image, "without --base, the hub's runtime image")
            namespace, platform = hub.namespace, platform or hub.platform
        text = containerfile(reference.checked_base(base, "--base"), found.packages, steps.architecture(platform))
        say_error("\n".join([*steps.summary(found, base, platform), *steps.check_base(parsed, base)]))
        if dry_run:
            plan = {"containerfile": text, "files": found.contents.files, "leftOut": found.contents.left_out}
        else:
            pushed = steps.built(Engine(working(engine), say_error, plain_http), found, base, target, platform)
    if dry_run:
        emit(json.dumps(plan, indent=2) + "\n" if output == "json" else text)
        return
    given = [*(("--set", text) for text in overrides or []), ("-n", namespace), ("--context", context)]
    options = [str(word) for pair in (*given, ("--kubeconfig", kubeconfig)) if pair[1] for word in pair]
    _tell_usage(job, [*earlier, parsed], pushed, found.contents.files, namespace or "", options, output)


@contextmanager
def _errors_as_lines() -> Iterator[None]:
    from .engine import BuildError, PushError

    try:
        yield
    except ModuleNotFoundError as e:
        refuse(f"{program()} needs the package {e.name} for this command: pip install 'fedjob[cluster]'")
    except (FedJobError, JobFileError) as e:
        refuse(str(e), 1 if isinstance(e, BuildError) else 3 if isinstance(e, PushError) else EXIT_USAGE)
    except OSError as e:
        refuse(f"{e.filename}: {e.strerror}" if e.filename else str(e))


def _tell_usage(
    path: Path,
    jobs: Sequence[FederatedJob],
    image: str,
    files: Collection[str],
    namespace: str,
    options: list[str],
    output: Output,
) -> None:
    """Print how to run a pushed image. files: those in it. options: of this command, which `submit` needs too."""
    from ...local.workflow_files import read_siblings
    from . import usage

    *earlier, job = jobs
    try:
        siblings = list(read_siblings(job.spec, path.parent))
    except FedJobError:  # `submit` names the missing file
        siblings = []
    trainer = usage.trainer_fields(job, image, files)
    rule = usage.rule(job, trainer, namespace, earlier)
    submit = [*program().split(), "submit", str(path), *options, *usage.submit_options(job, trainer, siblings)]
    if output == "json":
        result = {"image": image, "digest": image.partition("@")[2], "trainer": trainer, "rule": rule, "submit": submit}
        emit(json.dumps(result, indent=2) + "\n")
    else:
        say(usage.text(str(path), trainer, rule, submit).rstrip())


def _hub(kubeconfig: Path | None, context: str | None, namespace: str | None) -> Hub:
    async def work(cluster: Connection) -> Hub:
        from .hub import asked

        return await asked(cluster)

    before = "name the hub's runtime image with --base, as it cannot be looked up: "
    return from_cluster(kubeconfig, context, namespace, work, before)
