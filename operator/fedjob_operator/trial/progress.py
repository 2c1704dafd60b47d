"""How long a trial waits for its pod, and what it reports.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from fedjob.api.v1alpha1.reasons import NO_NODE, NODE_IS_COMING, site_remedy
from fedjob.base.text.sanitize import one_line

from ..resources import containers
from ..resources.observed import Pod, Raw, read_pod

PATIENCE_SECONDS: Final = 120.0
"""How long an obstacle may last. An autoscaler announces a node, and a provisioner binds a volume, well within it."""
_OK: Final = "ok "
_FAIL: Final = "FAIL "

type Line = tuple[bool, str]  # whether a step has passed, and its text


@dataclass(frozen=True)
class Wait:
    """What a pod waits for. reason: "" for the usual steps of a start. since_seconds: when the reason appeared."""

    reason: str = ""
    message: str = "Kubernetes has not created it; check that test.scheduling.queueName has room"
    since_seconds: float = 0.0
    has_pod: bool = False
    expects_node: bool = False

    def after(self, pod: Pod, now_seconds: float) -> Wait:
        """Return the wait after a look at the pod."""
        return replace(
            self,
            reason=pod.problem,
            message=_describe(pod),
            since_seconds=self.since_seconds if pod.problem == self.reason else now_seconds,
            has_pod=True,
            expects_node=self.expects_node or pod.problem == NODE_IS_COMING,
        )

    def is_hopeless(self, now_seconds: float) -> bool:
        """Return whether an obstacle has lasted too long. A new node is of no use until its GPU's driver is installed."""
        awaits_node = self.expects_node and self.reason in NO_NODE | {NODE_IS_COMING}
        return bool(self.reason) and not awaits_node and now_seconds - self.since_seconds >= PATIENCE_SECONDS

    def explain(self, waited_seconds: float) -> str:
        """Return the line of a trial that has given up."""
        remedy = site_remedy(self.reason) or "If it needs more time, raise test.timeoutSeconds."
        reason = f"{self.reason} " if self.reason else "not finished "
        return f"pod: {reason}after {waited_seconds:.0f} s: {self.message.rstrip('. ')}. {remedy}"


def _describe(pod: Pod) -> str:
    if pod.problem:
        return f"{pod.words.rstrip('. ')}: {pod.quote}" if pod.quote else pod.words
    if pod.is_pulling:
        return "the node is pulling the image"
    return "it is starting" if pod.phase == "Pending" else "it is running"


def read_outcome(raw: Raw) -> list[Line]:
    """Return the steps of a pod that has ended, from its termination message."""
    pod = read_pod(raw)
    message = str(containers.ended(containers.read(raw).own).get("message") or "")
    steps = [_read_step(line) for line in message.splitlines() if line.startswith((_OK, _FAIL))]
    image = raw["spec"]["containers"][0]["image"]
    started = (True, f"pod: ran {image} on the node {pod.node}")
    if pod.succeeded or not all(passed for passed, _ in steps):
        return [started, *steps]
    return [*steps, (False, f"pod: {image} {_explain_failure(pod, message, has_steps=bool(steps))}")]


def read_database_outcome(name: str, raw: Raw) -> Line:
    """Return the step of a pod that has tried a database, and has ended."""
    pod = read_pod(raw)
    if pod.succeeded:
        return True, f"database {name}: logged in with an account through which no query can write"
    return False, f"database {name}: {pod.words or f'the pod has ended with exit code {pod.exit_code}'}"


def _read_step(line: str) -> Line:
    _, text = line.split(maxsplit=1)
    return line.startswith(_OK), one_line(text, 1000)


def _explain_failure(pod: Pod, message: str, *, has_steps: bool) -> str:
    """Return why the program has not run to its end."""
    if pod.problem:
        return f"cannot start: {pod.words.rstrip('. ')}. {site_remedy(pod.problem)}"
    if pod.out_of_memory:
        return "ran out of memory; allow pods more in the namespace's LimitRange"
    if pod.disrupted or pod.deleted or pod.killed:
        return f"was stopped: {pod.notice or 'it was deleted'}; run the test again"
    if has_steps:
        return (
            f"ended with exit code {pod.exit_code} in its next step; check the GPU's driver with `dmesg` on {pod.node}"
        )
    last_line = one_line("".join(message.strip().splitlines()[-1:]), 300)
    return f"ended with exit code {pod.exit_code}: {last_line}; set test.image to an image with this release of fedjob"
