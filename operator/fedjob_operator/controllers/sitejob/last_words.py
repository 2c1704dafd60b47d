"""The one exit for what a site reports about its pods, on a cluster and on a machine.  PURE

The hub reads the status of a SiteJob, so the steps that compose it get only the pods of `as_told`. Their messages are
rebuilt from what the policy releases; no line of a log is among that. The audit log records each new message.
"""

from __future__ import annotations

import re
from dataclasses import replace
from posixpath import normpath
from typing import Final

from fedjob import errors
from fedjob.api import PolicySpec, SiteJobSpec, endings, gpu_faults
from fedjob.api.v1alpha1.reasons import NODE_IS_COMING
from fedjob.api.v1alpha1.site_job import AssignedTrainer
from fedjob.base.environment import CODE_COPY
from fedjob.base.text import script_error

from ... import names
from ...resources import diagnosis
from ...resources.observed import ObservedSite, Pod

_OWN_ERRORS: Final = frozenset(vars(errors))
# Container runtimes and storage drivers can quote the names of data files, and the values of variables.
_NODE_PROBLEMS: Final = {
    "ConfigMissing": "a Secret or ConfigMap is missing, or lacks a key",
    "ContainerError": "the container cannot start",
    "MountFailed": "a volume cannot be mounted",
}
_MACHINE_FAULTS: Final = {  # by the reason of a waiting container
    "DataUnavailable": "the job's data is unavailable, and may not be mounted yet",
    "DiskFull": "a disk of the site is full or read-only",
    "EngineUnavailable": "the site's container engine is unavailable",
    "GpuUnavailable": "a GPU of the site is unavailable",
}
_AT_THE_SITE: Final = "the site's administrator can read why"


def as_told(seen: ObservedSite, spec: SiteJobSpec, policy: PolicySpec) -> ObservedSite:
    """Return the snapshot with only those messages of its pods that may leave the site."""
    level = policy.choose_last_words(spec.privacy) if seen.is_audited else "ExitCode"
    pods = tuple(_release(pod, spec, policy, level) for pod in seen.pods)
    # Of a query's pod that has ended, `query_run` reports only the exit code.
    query_pods = tuple(_release(pod, spec, policy, level) if pod.live else pod for pod in seen.query_pods)
    return replace(seen, pods=pods, query_pods=query_pods)


def _release(pod: Pod, spec: SiteJobSpec, policy: PolicySpec, level: str) -> Pod:
    pod = _name_gpu_fault(pod, level)
    words = _describe(pod, spec, policy, level)
    quote = pod.quote if level == "Full" else ""
    return replace(pod, words=words, quote=quote, output="", verdict="", report=None, previous=None)


def _name_gpu_fault(pod: Pod, level: str) -> Pod:
    """Return the pod with the problem GpuUnusable, in fixed words, if its script has stopped for that."""
    error = script_error.read_record(pod.output) or script_error.read_traceback(pod.output, {}, _OWN_ERRORS)
    if pod.problem or not pod.failed_by_itself or error is None or error.kind != errors.GpuUnusable.__name__:
        return pod
    fault = gpu_faults.find_fault(pod.output)
    cause = f": {fault}" if fault and level != "ExitCode" else f"; {_AT_THE_SITE}"
    is_site_fault = fault is not None and fault not in gpu_faults.OF_FRAMEWORKS
    return replace(
        pod, problem=gpu_faults.REASON, words=f"the script cannot use its GPU{cause}", disrupted=is_site_fault
    )


def _describe(pod: Pod, spec: SiteJobSpec, policy: PolicySpec, level: str) -> str:
    if pod.problem in _NODE_PROBLEMS and level != "Full":
        if diagnosis.lacks_config(pod.words):
            return _name_missing_config(pod.words, spec.trainer, policy)
        return endings.find_known_cause(pod.words) or f"{_name_node_problem(pod)}; {_AT_THE_SITE}"
    if pod.quote and level != "Full" and pod.problem != NODE_IS_COMING:
        return f"{pod.words}; {_AT_THE_SITE}"
    if pod.problem:
        return pod.words
    has_failed = pod.exit_code and not endings.Exit(pod.exit_code).is_signal
    cause = _describe_failure(pod, spec, level) if has_failed else ""
    return "; ".join(filter(None, (pod.notice, cause)))


def _name_missing_config(words: str, trainer: AssignedTrainer, policy: PolicySpec) -> str:
    """Return the problem with the objects that the kubelet mentions, if the job or the policy has named them."""
    sources = (each.value_from for each in trainer.env if each.value_from)
    references = (source.secret_key_ref or source.config_map_key_ref for source in sources)
    known = [(each.name, each.key) for each in references if each]
    if bundle := policy.ca_bundle:
        known.append((bundle.config_map, bundle.key))
    mentioned = set(re.findall(r"[\w.-]+", words))
    missing = ", ".join(f"{name} (key {key})" for name, key in known if mentioned & {name, key})
    problem = _NODE_PROBLEMS["ConfigMissing"]
    return f"{problem}: {missing}" if missing else f"{problem}; {_AT_THE_SITE}"


def _name_node_problem(pod: Pod) -> str:
    faults = (fault for reason, fault in _MACHINE_FAULTS.items() if f": {reason}: " in pod.words)
    return next(faults, "") or pod.notice or _NODE_PROBLEMS[pod.problem]


def _describe_failure(pod: Pod, spec: SiteJobSpec, level: str) -> str:
    """Return why a script has exited, as far as the level of lastWords allows."""
    if level == "ExitCode":
        return ""
    error = script_error.read_record(pod.output)
    known = endings.find_known_cause(pod.words)
    if known and not (error and error.place):
        return known
    error = error or script_error.read_traceback(pod.output, _list_approved_files(spec.trainer), _OWN_ERRORS)
    if error is None:
        return ""
    place = error.place.removeprefix(f"{names.CODE_FOLDER}/")
    told = replace(error, place=place, text=error.text if level == "Full" else "")
    needs_cause = not told.text or known == endings.NO_KERNELS  # DeepSpeed's own text names no remedy
    return f"{told}; {known}" if known and needs_cause else str(told)


def _list_approved_files(trainer: AssignedTrainer) -> dict[str, str]:
    """Return the files that the assignment names, by their paths in a traceback."""
    scripts = (word for word in trainer.command if word.endswith(".py"))
    paths = {normpath(name if name.startswith("/") else f"/app/{name}"): name for name in scripts}
    paths |= {f"{names.CODE_FOLDER}/{name}": name for name in trainer.files}
    return paths | {f"{CODE_COPY}{path}": name for path, name in paths.items()}
