"""Which changes of a job on a cluster give a site another folder for its state, as far as the job tells.  PURE"""

from __future__ import annotations

from ..api import JobSpec
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from ..base.text.formatting import names_text


def losses(before: JobSpec, after: JobSpec, *, recreated: bool = False) -> dict[str, str]:
    """Return the cause for each site that gets another folder. recreated: the job's SiteJobs have been deleted."""
    known, found = {site.name: site for site in before.sites}, {}
    for now in after.sites:
        if (was := known.get(now.name)) is None:
            continue
        versions = {was.data_version, now.data_version} - {None}  # a job need not name the one that a site has
        (code, secrets), (new_code, new_secrets) = _script(before, now.name), _script(after, now.name)
        has_other_rows = (was.data, was.query) != (now.data, now.query)
        if has_other_rows or (len(versions) > 1 and not (after.privacy.differential or recreated)):
            found[now.name] = "other data"
        elif secrets != new_secrets:
            found[now.name] = "other secrets"
        elif code != new_code and after.privacy.differential:
            found[now.name] = "other code under differential privacy"
        elif code != new_code and recreated:
            found[now.name] = "other code after cleanPodPolicy All"
    return found


def warning(lost: dict[str, str]) -> str:
    """Return what follows from `losses`."""
    causes = ", ".join(sorted(set(lost.values())))
    return (
        f"with {causes}, the state kept at {names_text(sorted(lost))} does not carry over: a job that needs it, "
        "as with keep, a patched trainer, SCAFFOLD, Int8Diff or overlap, fails unless it accepts SiteStateLost"
    )


def may_lose_model(before: JobSpec, after: JobSpec, lost: dict[str, str]) -> bool:
    """Return whether all holders of a model that is only at the sites may be among those that lose their state."""
    if not (lost and isinstance(before.workflow, PeerWorkflow)):
        return False
    gone = len(lost) + len({site.name for site in before.sites} - {site.name for site in after.sites})
    return gone >= min(before.workflow.options.replicas, len(before.sites))


def _script(spec: JobSpec, name: str) -> tuple[object, set[str]]:
    """Return the code of a site, and the secrets that it reads."""
    trainer, site = spec.trainer, next(site for site in spec.sites if site.name == name)
    variables = {each.name: each for each in (*trainer.env, *site.env)}
    secrets = {each.value_from.model_dump_json() for each in variables.values() if each.value_from}
    return (trainer.image, trainer.command, trainer.files, site.args, list(variables.values())), secrets
