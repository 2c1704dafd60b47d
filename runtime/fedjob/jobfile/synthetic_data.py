"""The variable with which a job tells the templates of `fedjob new` to generate their data.  PURE

A script sees only its own site, so the commands check that the setting holds for the whole job.
"""

from collections.abc import Iterable

from fedjob.api.v1alpha1.job import EnvVar, JobSpec
from fedjob.base.text.formatting import names_text
from fedjob.errors import ConfigError

VARIABLE = "TEMPLATE_DATA"
VALUE = "synthetic"
SETTING = f"{VARIABLE}={VALUE}"
NOTE = f"data: synthetic at all sites ({SETTING} in spec.trainer.env)"


def is_requested(spec: JobSpec) -> bool:
    """Return whether the job asks for synthetic data."""
    return _has_setting(spec.trainer.env)


def is_overridden(spec: JobSpec) -> bool:
    """Return whether the job asks for synthetic data, although every site has real data."""
    return is_requested(spec) and all(site.data for site in spec.sites)


def check(spec: JobSpec) -> None:
    """Raise ConfigError if only some sites would use synthetic data."""
    for position, site in enumerate(spec.sites):
        if _has_setting(site.env):
            raise ConfigError(f"spec.sites[{position}].env: {SETTING} is for all sites; move it to spec.trainer.env")
    without_data = [site.name for site in spec.sites if site.data is None]
    if is_requested(spec) and 0 < len(without_data) < len(spec.sites):
        raise ConfigError(
            f"spec.sites: no data for {names_text(without_data)}, and a job cannot mix real and synthetic data; "
            f"set `data` for every site, and remove {VARIABLE} from spec.trainer.env"
        )


def check_for_cluster(spec: JobSpec) -> None:
    """Raise ConfigError if a site would get both data and the setting, which its script would reject."""
    check(spec)
    if is_overridden(spec):
        raise ConfigError(f"spec.trainer.env: {SETTING} conflicts with the sites' data; remove the variable")


def _has_setting(variables: Iterable[EnvVar]) -> bool:
    return any(variable.name == VARIABLE and variable.value == VALUE for variable in variables)
