"""`fedjob policy check`."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import typer
from pydantic import ValidationError

from ..api import FederatedJob, PolicySpec, SiteJobSpec
from ..base.terminal import emit, say, say_error
from ..cluster.errors import JobRejected
from ..errors import ConfigError
from ..jobfile import JobFileError, parse_override, resources
from ..jobfile.job_series import load_jobs
from ..jobfile.load import text_of
from ..pretrained.pinning import pin_base
from ..trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, imagined
from .cluster.commands import Files, Include
from .options import Output, OutputOption, Overrides

EXIT_CODES = (
    "Exit codes: 0 accepted, 1 refused or denied at a site, 2 invalid file, expression or option, 3 a person must "
    "approve the job, 130 interrupted."
)
_REFUSED, _INVALID, _NEEDS_APPROVAL = 1, 2, 3

app = typer.Typer(help="Try a site's policy without a cluster.", no_args_is_help=True, rich_markup_mode="markdown")


@dataclass(frozen=True)
class _JobOptions:
    """The options of `check` that say how a job file would be submitted."""

    namespace: str | None
    hub: str
    default_image: str
    overrides: Sequence[str]
    files: Sequence[str]
    include: Sequence[str]

    @property
    def are_given(self) -> bool:
        """Whether any option differs from its default."""
        describes_hub = (self.hub, self.default_image) != (DEFAULT_HUB, DEFAULT_IMAGE)
        return describes_hub or any((self.namespace, self.overrides, self.files, self.include))


@dataclass(frozen=True)
class _Request:
    """The assignments that a policy is to judge.

    job: the job from which they are derived; None for a SiteJob, which a hub has written.
    created: when that SiteJob was created, if it says so.
    """

    assignments: Sequence[SiteJobSpec]
    job: FederatedJob | None = None
    created: datetime | None = None


@app.command(epilog=EXIT_CODES)
def check(
    job: Annotated[
        Path, typer.Argument(metavar="FILE", help="Job file, or a SiteJob as kubectl prints it.", show_default=False)
    ],
    policy: Annotated[
        list[Path],
        typer.Option(metavar="FILE", help="A SitePolicy, or the values of the site's chart.", show_default=False),
    ],
    site: Annotated[str | None, typer.Option(metavar="NAME", help="Site of the job. Default: each one.")] = None,
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Namespace of the job at the hub. Default: the file's.")
    ] = None,
    hub: Annotated[str, typer.Option(metavar="DOMAIN", help="Trust domain of the hub.")] = DEFAULT_HUB,
    default_image: Annotated[
        str, typer.Option(metavar="IMAGE", help="The hub's image for jobs that name none.")
    ] = DEFAULT_IMAGE,
    overrides: Overrides = None,
    files: Files = None,
    include: Include = None,
    output: Annotated[Output, OutputOption] = "table",
) -> None:
    """Explain what a site's policy decides on a job: each limit, each rule and each check.

    The job is judged as `fedjob submit` would send it, by the code of the site's operator.

    Example: `fedjob policy check job.yaml --policy site.yaml --site hospital-a`
    """
    from ..local.policy_files import read_policy, warn_of_gaps

    options = _JobOptions(namespace, hub, default_image, overrides or (), files or (), include or ())
    try:
        policy_path = _require_one_policy(policy)
        spec = read_policy(policy_path)
        requests = _read_requests(job, site, options)
        warnings = [warning for each in requests for warning in warn_of_gaps(policy_path, spec, each.job)]
    except (JobFileError, ConfigError, JobRejected) as e:
        say_error(str(e))
        raise typer.Exit(_INVALID) from None
    by_job = [
        [_report(spec, each, request.created, real=request.job is None) for each in request.assignments]
        for request in requests
    ]
    if len(requests) > 1:
        for request, own in zip(requests, by_job, strict=True):
            for report in own:
                report["judged"] = {"job": request.assignments[0].job.name, **report["judged"]}
    reports = [report for own in by_job for report in own]
    if output == "json":
        emit(json.dumps({"sites": reports, "warnings": warnings}, indent=2) + "\n")
    else:
        say("\n\n".join("\n".join(_text(own)) for own in by_job))
    raise typer.Exit(_choose_exit_code(reports))


def _require_one_policy(paths: Sequence[Path]) -> Path:
    """Return the file of --policy. Raises ConfigError for several, and for SITE=FILE as `fedjob run` takes it."""
    path = paths[0]
    if len(paths) > 1 or ("=" in str(path) and not path.exists()):
        raise ConfigError("--policy: expected one FILE; check each site by itself, with --site NAME")
    return path


def _read_requests(path: Path, site: str | None, options: _JobOptions) -> list[_Request]:
    """Return what a SiteJob, or each job of a file, asks of one site or of all.

    Raises JobFileError, ConfigError and JobRejected.
    """
    documents = list(resources.documents(text_of(path), str(path)))
    site_job = resources.only(documents, "SiteJob")
    if site_job is None:
        overrides = [parse_override(text) for text in options.overrides]
        jobs = [_submitted(each, path, options.files, options.include) for each in load_jobs(path, overrides)]
        of_site = [job for job in jobs if any(each.name == site for each in job.spec.sites)]
        return [
            _Request(_assignments(job, site, options.namespace, options.hub, options.default_image), job=job)
            for job in of_site or jobs
        ]
    if options.are_given:
        raise ConfigError(f"{path}: a SiteJob is judged as it is; remove the options that describe a job")
    assignment = site_job.part(SiteJobSpec, "spec")
    _chosen(site, [assignment.site])  # rejects a --site that names another site
    return [_Request([assignment], created=_created(site_job))]


def _choose_exit_code(reports: Sequence[dict[str, Any]]) -> int:
    """Return the exit code for the sites' decisions. A refusal outweighs the need for an approval."""
    statuses = {report["status"] for report in reports}
    if "False" in statuses:
        return _REFUSED
    if "Unknown" in statuses:
        return _NEEDS_APPROVAL
    return 0


def _created(site_job: resources.Document) -> datetime | None:
    try:
        return datetime.fromisoformat(site_job.fields["metadata"]["creationTimestamp"]).astimezone(UTC)
    except KeyError, TypeError, ValueError, OverflowError:
        return None


def _submitted(job: FederatedJob, path: Path, files: Sequence[str], include: Sequence[str]) -> FederatedJob:
    """Return a job with the code that `fedjob submit` would add. An administrator may have only the job file."""
    from ..cluster.control import manifest

    try:
        source = manifest.with_code(job, path, files, include)
    except JobRejected as e:
        if files or include:
            raise
        say_error(f"{e}\njudging the file as it is, without code from its folder")
        return pin_base(job, path.resolve().parent, say_error)
    trainer = source.job.spec.trainer.model_copy(update={"files": {**source.job.spec.trainer.files, **source.code}})
    job = source.job.model_copy(update={"spec": source.job.spec.model_copy(update={"trainer": trainer})})
    return pin_base(job, path.resolve().parent, say_error)


def _chosen(site: str | None, sites: Sequence[str]) -> Sequence[str]:
    if site is not None and site not in sites:
        raise ConfigError(f"--site {site}: not a site of this job, expected one of {', '.join(sites)}")
    return sites if site is None else [site]


def _assignments(job: FederatedJob, site: str | None, namespace: str | None, hub: str, image: str) -> list[SiteJobSpec]:
    own = job.metadata.namespace
    if "namespace" in job.metadata.model_fields_set and namespace not in (None, own):
        raise ConfigError(f"metadata.namespace: {own} conflicts with -n {namespace}; remove one of them")
    sites = _chosen(site, [each.name for each in job.spec.sites])
    try:
        return [imagined(job, each, namespace or own, hub, image) for each in sites]
    except ValidationError as e:
        wrong = e.errors()[0]
        options = {"trustDomain": "--hub", "namespace": "--namespace", "image": "--default-image"}
        if option := options.get(str(wrong["loc"][-1])):
            raise ConfigError(f"{option} {wrong['input']}: not a valid name") from None
        raise ConfigError(f"no site accepts this job: {'.'.join(map(str, wrong['loc']))}: {wrong['msg']}") from None


def _report(policy: PolicySpec, spec: SiteJobSpec, created: datetime | None, *, real: bool) -> dict[str, Any]:
    """Return the decision at one site. real: whether a hub has written the assignment, so that its digest counts."""
    from ..trust.policy import explanation
    from ..trust.policy.decision import decide

    decision = decide(policy, spec, datetime.now(UTC), created=created)
    verdict = decision.verdict
    if verdict.reason == "NeedsApproval" and decision.rule is not None and not real:
        verdict = verdict._replace(message=f"rule {decision.rule.name} requires approval")
    return {
        "site": spec.site,
        **verdict._asdict(),
        "rule": decision.rule.name if decision.rule else None,
        "judged": {
            "hub": spec.trust_domain,
            "namespace": spec.job.namespace,
            "submitter": spec.submitter,
            "image": spec.trainer.image,
            "files": sorted(spec.trainer.files),
        },
        "limits": [asdict(each) for each in explanation.of_limits(policy, decision, spec)],
        "rules": [asdict(each) for each in explanation.of_rules(policy, decision)],
    }


def _text(reports: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield the lines for people. Sites with the same explanation share it."""
    first, groups = reports[0]["judged"], dict[tuple[str, ...], list[str]]()
    for report in reports:
        lines = [line for each in (*report["limits"], *report["rules"]) for line in _lines(each, "  ")]
        groups.setdefault((report["reason"], *lines, f"  the hub is told: {report['message']}"), []).append(
            report["site"]
        )
    yield from (f"{name:11}{(', '.join(value) if name == 'files' else value) or '-'}" for name, value in first.items())
    for (reason, *lines), sites in groups.items():
        yield from ("", f"{', '.join(sites)}: {reason}", *lines)


def _lines(finding: dict[str, Any], indent: str) -> Iterator[str]:
    yield f"{indent}{finding['result'].lower():9}{finding['subject']}"
    yield from (f"{indent}{'':11}{reason}" for reason in finding["reasons"])
    for each in finding["checks"]:
        yield from _lines(each, indent + " " * 11)
