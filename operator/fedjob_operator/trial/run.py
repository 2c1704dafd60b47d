"""The run of a trial: it creates the pod, follows it, and deletes it. It needs no right that a site's operator lacks."""

from __future__ import annotations

import asyncio
import contextlib
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from pydantic import ValidationError

from fedjob.api import PolicySpec, refusal
from fedjob.api.v1alpha1.policy import POLICY_NAME

from .. import names
from ..controllers.sitejob.manifests.client import ClientContext
from ..kube import limit_ranges
from ..kube.cluster import ApiError, Cluster
from ..resources import pod_waits, provisioning
from ..resources.observed import Pod, Raw, read_pod, read_refusal
from ..resources.plan import Create, Delete
from ..settings import JobPods, Settings
from ..site_link import registration
from . import manifests, progress
from .manifests import Hub, Trial
from .options import TrialOptions, choose_gpu, find_mistake
from .progress import Line, Wait

_POLL_SECONDS: Final = 1.0
_SETUP_SECONDS: Final = 30.0  # for an operator that has just been installed
_REMOVAL_SECONDS: Final = 20.0  # within the grace period of the pod of `helm test`
_NO_GPU: Final = "GPU: none requested; to test one, set test.gpu to its resource, such as nvidia.com/gpu"
_FIELDS: Final = refusal.Fields(
    "",
    {
        **refusal.CLIENT.others,
        "image": "test.image",
        "queue": "test.scheduling.queueName",
        "priority class": "test.scheduling.priorityClassName",
    },
)


class TrialError(Exception):
    """A trial has no result. The message names the step, the cause and the remedy."""


@dataclass(frozen=True)
class Site:
    """What the chart knows about its site.

    settings: those of the site's own operator, None in the hub's cluster.
    plain_image, gpu_image: the default images of the pod, without and with a GPU.
    """

    namespace: str
    settings: Settings | None
    plain_image: str
    gpu_image: str


async def try_site(cluster: Cluster, site: Site, options: TrialOptions, say: Callable[[str], None]) -> list[Line]:
    """Run a trial, and return its steps. say: receives what it waits for."""
    try:
        trial = await _prepare(cluster, site, options)
        script = manifests.describe_client(trial)
        lines = progress.read_outcome(await _run(cluster, trial, script, manifests.job(trial, script), say))
        for entry in (entry for entry in trial.policy.data if entry.database is not None):
            query = manifests.describe_query(trial, entry)
            pod = await _run(cluster, trial, query, manifests.query_job(trial, query), say)
            lines.append(progress.read_database_outcome(entry.name, pod))
    except TrialError as e:
        return [(False, str(e))]
    except ApiError as e:
        return [(False, f"pod: {refusal.explained(str(e), _FIELDS)}")]
    if trial.hub is None:
        lines.append((True, "hub: it is in this cluster, and its operator has read the policy"))
    if trial.gpu is None:
        lines.append((True, _NO_GPU))
    return lines


async def _prepare(cluster: Cluster, site: Site, options: TrialOptions) -> Trial:
    raw = await _await_policy(cluster, site.namespace)
    try:
        policy = PolicySpec.model_validate(raw["spec"], by_name=False)
    except ValidationError as e:
        raise TrialError("policy: it is invalid for this release; see `kubectl describe sitepolicy`") from e
    if mistake := find_mistake(options, policy):
        raise TrialError(mistake)

    gpu = choose_gpu(options, policy)
    defaults = raw["status"]["podDefaults"]
    gpu_image = defaults.get("images", [site.gpu_image])[-1]  # in the hub's cluster, the default image of scripts
    return Trial(
        uid=str(uuid.uuid4()),
        namespace=site.namespace,
        policy=policy,
        settings=site.settings or _imitate_hub(raw),
        options=options,
        image=options.image or (gpu_image if gpu else site.plain_image),
        gpu=gpu,
        hub=await _find_hub(cluster, site.namespace) if site.settings else None,
        limit_ranges=await cluster.objects(names.LIMIT_RANGE, site.namespace),
        query_image=site.plain_image,
    )


async def _await_policy(cluster: Cluster, namespace: str) -> Raw:
    """Return the SitePolicy once an operator has written its settings for pods to the status."""
    end = time.monotonic() + _SETUP_SECONDS
    while time.monotonic() < end:
        raw = await cluster.find(names.SITE_POLICY, namespace, POLICY_NAME)
        if raw is not None and "podDefaults" in raw.get("status", {}):
            return raw
        await asyncio.sleep(_POLL_SECONDS)
    fix = "ask the hub's administrator to add the site, and check rbac.grant"
    raise TrialError(f"hub: no operator has written the status of the SitePolicy in {namespace}; {fix}")


def _imitate_hub(policy: Raw) -> Settings:
    """Return the settings of the hub's operator, as far as the status of a SitePolicy shows them."""
    status = policy["status"]
    defaults = status["podDefaults"]
    return Settings(
        namespace=status["operatorNamespace"],
        runtime_image="",
        identity="",
        image_pull_secrets=tuple(defaults.get("imagePullSecrets", ())),
        job_pods=JobPods(defaults.get("labels", {}), defaults.get("annotations", {}), defaults.get("securityContext")),
    )


async def _find_hub(cluster: Cluster, namespace: str) -> Hub:
    for name in (names.SITE_SECRET, names.JOINING_SECRET):
        raw = await cluster.get(names.SECRET, namespace, name)
        if known := raw and registration.from_secret(raw):
            return Hub(known.address, known.trust_domain, known.trust.bundle)
    raise TrialError("hub: the site has no valid join code; see the condition Connected of its SitePolicy")


async def _run(
    cluster: Cluster, trial: Trial, script: ClientContext, create: Create, say: Callable[[str], None]
) -> Raw:
    """Run a Job, and return its pod."""
    job = await cluster.create(await limit_ranges.with_default_requests(cluster, create))
    try:
        for manifest in manifests.supporting_objects(script, job):
            await cluster.create(manifest)
        return await _await_end(cluster, script, job, trial.options.timeout_seconds, say)
    finally:
        await _remove(cluster, job)


async def _await_end(
    cluster: Cluster, script: ClientContext, job: Raw, timeout_seconds: float, say: Callable[[str], None]
) -> Raw:
    """Return the pod once it has ended. Raises TrialError if it does not."""
    namespace = script.owner.namespace
    began = time.monotonic()
    wait = Wait()
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        seconds = time.monotonic() - began
        with _ignoring_outages():
            pods = await cluster.objects(names.POD, namespace, {names.UID_LABEL: script.spec.job.uid})
            if not pods and wait.has_pod:
                raise TrialError("pod: it was deleted, as by a drain or a preemption; run the test again")
            if not pods:
                await _raise_if_refused(cluster, job)
            elif not read_pod(pods[0]).live:
                return pods[0]
            else:
                expected_node = wait.expects_node
                wait = wait.after(await _explain(cluster, pods[0]), seconds)
                if wait.expects_node and not expected_node:
                    say(f"pod: an autoscaler is adding a node; waiting for up to {timeout_seconds:.0f} s")
        if wait.is_hopeless(seconds) or seconds >= timeout_seconds:
            raise TrialError(wait.explain(seconds))


@contextlib.contextmanager
def _ignoring_outages() -> Iterator[None]:
    """Skip a look at the pod if the API server is away, as that of a managed cluster may be while it is resized."""
    try:
        yield
    except ApiError as e:
        if e.refused:
            raise


async def _raise_if_refused(cluster: Cluster, job: Raw) -> None:
    namespace = job["metadata"]["namespace"]
    events = await _list_events(cluster, namespace, {"involvedObject.uid": job["metadata"]["uid"]})
    if words := read_refusal(event for event in events if event.get("reason") == "FailedCreate"):
        words = await limit_ranges.named(cluster, namespace, words)
        raise TrialError(f"pod: the API server rejects it: {refusal.explained(words, _FIELDS)}")


async def _explain(cluster: Cluster, raw: Raw) -> Pod:
    """Return a pod with the cause of its wait."""
    pod = read_pod(raw)
    if not pod_waits.may_explain(pod):
        return pod
    namespace = raw["metadata"]["namespace"]
    claim_events: list[Raw] = []
    for claim in pod.claims:
        claim_events += await _list_events(cluster, namespace, {"involvedObject.name": claim})
    pod_events = await _list_events(cluster, namespace, {"involvedObject.uid": pod.uid})
    clues = pod_waits.read_clues(pod_events, provisioning.unbound(namespace, pod.claims, claim_events))
    return pod_waits.explain(pod, clues)


async def _list_events(cluster: Cluster, namespace: str, fields: dict[str, str]) -> list[Raw]:
    return [event async for page, _ in cluster.pages(names.EVENT, namespace, fields=fields) for event in page]


async def _remove(cluster: Cluster, job: Raw) -> None:
    """Delete the Job with what it owns, and wait until its pod is gone."""
    metadata = job["metadata"]
    namespace, name = metadata["namespace"], metadata["name"]
    with contextlib.suppress(ApiError, TimeoutError):  # the Job has a time to live
        async with asyncio.timeout(_REMOVAL_SECONDS):
            await cluster.delete(Delete(names.JOB.name, namespace, name, metadata["uid"], dependents_first=True))
            while await cluster.find(names.JOB, namespace, name) is not None:
                await asyncio.sleep(_POLL_SECONDS)
