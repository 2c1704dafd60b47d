"""`fedjob image`: its options and output. The other modules are imported when it runs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ...errors import FedJobError
from ...jobfile import JobFileError, load, parse_override
from ..cluster.options import Context, Kubeconfig, Namespace
from ..cluster.runner import EXIT_USAGE, from_cluster, program, refuse
from ..options import Output, OutputOption, Overrides
from ..terminal import emit, say, say_error

if TYPE_CHECKING:
    from ..cluster.client import Connection
    from .hub import Hub

EXIT_CODES = (
    "Exit codes: 0 success, 1 the build failed, 2 invalid job file, requirements or option, 3 registry or cluster "
    "unreachable, or request denied, 130 interrupted."
)

app = typer.Typer(help="Build training images with your own code and packages.", no_args_is_help=True)


@app.command(epilog=EXIT_CODES)
def build(
    job: Annotated[Path, typer.Argument(metavar="FILE", help="Job file, as for `submit`.", show_default=False)],
    image: Annotated[
        str, typer.Argument(metavar="IMAGE", help="Where to push: REGISTRY/REPOSITORY[:TAG].", show_default=False)
    ],
    base: Annotated[
        str | None, typer.Option(help="Image to build on. Default: the hub's runtime image.", show_default=False)
    ] = None,
    requirements: Annotated[
        list[Path] | None,
        typer.Option(
            "--requirements", "-r", metavar="FILE", help="Install this file instead of the folder's own. Repeatable."
        ),
    ] = None,
    extra: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Also install this extra of pyproject.toml. Repeatable.")
    ] = None,
    include: Annotated[
        list[str] | None,
        typer.Option(metavar="PATTERN", help="Also include these files or folders, e.g. 'assets/*.csv'. Repeatable."),
    ] = None,
    max_mib: Annotated[int, typer.Option(min=1, help="Limit for the included files together, in MiB.")] = 50,
    platform: Annotated[
        str, typer.Option(help="Platform of the sites' nodes, e.g. linux/amd64.", show_default=False)
    ] = "",
    engine: Annotated[
        Literal["buildah", "podman", "docker"] | None,
        typer.Option(help="Container engine. Default: the first that works.", show_default=False),
    ] = None,
    plain_http: Annotated[bool, typer.Option("--plain-http", help="Reach registries without verified TLS.")] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="List the files and print the Containerfile; build nothing.")
    ] = False,
    overrides: Overrides = None,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Build an image from a job's folder and its requirements.txt or pyproject.toml, and push it.

    Prints the image's digest, and what the job and the sites' policies need to run it. The image gets the code and
    small configuration files; other files, such as data, only if --include selects them.

    Example: `fedjob image build job.yaml registry.example.com/team/digits`

    What would go in? `fedjob image build job.yaml registry.example.com/team/digits --dry-run`
    """
    try:
        from . import build as steps
        from . import reference, usage
        from .context import containerfile
        from .engine import BuildError, Engine, PushError, working
    except ModuleNotFoundError as e:
        refuse(f"{program()} needs the package {e.name} for this command: pip install 'fedjob[cluster]'")

    try:
        target, parsed = reference.target(image), load(job, [parse_override(text) for text in overrides or []])
        folder = job.resolve().parent
        found = steps.sources(parsed, folder, requirements or [], extra or [], include or [], max_mib * 2**20)
        own = parsed.metadata.namespace if "namespace" in parsed.metadata.model_fields_set else None
        origin = own or namespace
        if base is None:
            hub = _hub(kubeconfig, context, origin)
            base = reference.checked_base(hub.runtime_image, "without --base, the hub's runtime image")
            origin, platform = hub.namespace, platform or hub.platform
        text = containerfile(reference.checked_base(base, "--base"), found.packages, steps.architecture(platform))
        for line in steps.summary(found, base, platform):
            say_error(line)
        if dry_run:
            plan = {"containerfile": text, "files": found.contents.files, "leftOut": found.contents.left_out}
            emit(json.dumps(plan, indent=2) + "\n" if output == "json" else text)
            return
        digest, notes = steps.built(Engine(working(engine), say_error, plain_http), found, base, target, platform)
    except (FedJobError, JobFileError) as e:
        refuse(str(e), {BuildError: 1, PushError: 3}.get(type(e), EXIT_USAGE))
    except OSError as e:
        refuse(f"{e.filename or job}: {e.strerror or e}")

    for note in notes:
        say_error(f"note      {note}")
    trainer = usage.trainer_fields(parsed, f"{target.repository}@{digest}", found.contents.files)
    rule = usage.rule(parsed, trainer, origin or "")
    given = [("--set", text) for text in overrides or []]
    given += [("-n", origin), ("--context", context), ("--kubeconfig", kubeconfig)]
    submit = [*program().split(), "submit", str(job), *(str(word) for pair in given if pair[1] for word in pair)]
    submit += usage.submit_options(parsed, trainer)
    if output == "json":
        result = {"image": trainer["image"], "digest": digest, "trainer": trainer, "rule": rule, "submit": submit}
        emit(json.dumps(result, indent=2) + "\n")
    else:
        say(usage.text(str(job), trainer, rule, submit).rstrip())


def _hub(kubeconfig: Path | None, context: str | None, namespace: str | None) -> Hub:
    async def work(cluster: Connection) -> Hub:
        from .hub import asked

        return await asked(cluster)

    before = "name the hub's runtime image with --base, as it cannot be looked up: "
    return from_cluster(kubeconfig, context, namespace, work, before)
