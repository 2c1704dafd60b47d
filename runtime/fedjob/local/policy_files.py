"""The policy files of `fedjob run --policy` and `fedjob policy check`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ..api import FederatedJob, PolicySpec
from ..base.terminal import say_error
from ..errors import ConfigError
from ..jobfile import resources
from ..jobfile.load import text_of
from . import policies


def for_run(options: Sequence[str], job: FederatedJob, *, as_site: bool = False) -> dict[str, policies.PolicyFile]:
    """Return the policy of each site that has one, if all accept the job. Raises JobFileError and ConfigError."""
    if not options:
        return {}
    sites = [site.name for site in job.spec.sites]
    given = read_options(options, sites)
    found = {site: policy for site in sites if (policy := given.get(site) or given.get(""))}
    policies.admit(job, found)
    for path, spec in {each.path: each.spec for each in found.values()}.items():
        warn_of_gaps(path, spec, job)
        if parts := ", ".join(policies.not_applied(spec, job, as_site=as_site)):
            say_error(f"{path}: not applied in a local run: {parts}")
    return found


def read_options(options: Sequence[str], sites: Sequence[str]) -> dict[str, policies.PolicyFile]:
    """Return the policies of `--policy` by site; "" stands for all others. Raises JobFileError and ConfigError."""
    given = dict[str, policies.PolicyFile]()
    for option in options:
        site, separator, name = option.partition("=")
        if not separator or (site not in sites and Path(option).exists()):
            site, name = "", option
        elif site not in sites:
            raise ConfigError(f"--policy {option}: the job has no site {site}, expected one of {', '.join(sites)}")
        if not name:
            raise ConfigError(f"--policy {option or repr(option)}: expected FILE or SITE=FILE")
        if site in given:
            whose = f"site {site} has" if site else "all sites have"
            raise ConfigError(f"--policy {option}: {whose} {given[site].path} already; a site has one policy")
        path = Path(name).expanduser() if name.startswith("~/") else Path(name)
        given[site] = policies.PolicyFile(path, read_policy(path))
    return given


def read_policy(path: Path) -> PolicySpec:
    """Return the policy in a file. Raises JobFileError, and ConfigError for an invalid check."""
    from ..trust.policy.checks import problems

    policy = resources.load_policy(path)
    if found := list(problems(policy)):
        raise ConfigError("\n".join(f"{path}: {each}" for each in found))
    return policy


def warn_of_gaps(path: Path, policy: PolicySpec, job: FederatedJob | None) -> list[str]:
    """Print and return the settings of a policy that protect less than they suggest. Raises JobFileError."""
    from ..trust.policy import ineffective

    warnings = list(resources.unset_policy_fields(text_of(path), str(path)))
    warnings += (f"{path}: {line}" for line in ineffective.settings(policy))
    if job is not None and (line := ineffective.unmasked_initial_model(policy, job.spec)):
        warnings.append(f"{path}: {line}")
    for line in warnings:
        say_error(f"warning: {line}")
    return warnings
