"""How a site stops a script without the script's cooperation.  PURE

A site may stop a script because its consent has ended, and a pod cannot tell that from a drain. So no code of the job
runs after SIGTERM: the container's first process belongs to the site, and kills all others. A stopped script loses only
its open round. The kubelet may still start a deleted pod whose image it was pulling, so the site also closes the network.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from fedjob.api import PolicySpec
from fedjob.base.environment import COMMAND_PID_VARIABLE, RECORD_FILE_VARIABLE
from fedjob.telemetry.site_record import RECORD_FILE, STATE_RECORD_FILE

from .... import names
from ....resources.observed import Raw
from ....resources.plan import Manifest
from ...common.manifests import network
from ...common.manifests.meta import Owner, labels
from ...common.manifests.wrapper import run_python

_GRACE_SECONDS: Final = 2  # the least that a kubelet grants

# This program is text, so that it does not depend on the fedjob in the job's image. It may run in an old system Python,
# so it needs no more than 3.6. The kernel drops signals that PID 1 does not expect, so it blocks them before any slow
# import. The script gets its own process group, which it may signal.
# Arguments: the file with the client's counts, which a killed client cannot report itself, and then the command.
_INIT: Final = f"""import _signal, os, sys
awaited = {{_signal.SIGCHLD, _signal.SIGTERM, _signal.SIGINT, _signal.SIGQUIT, _signal.SIGHUP}}
_signal.pthread_sigmask(_signal.SIG_BLOCK, awaited)
sys.path[:] = filter(None, sys.path)
record_file, *command = sys.argv[1:]
script = os.fork() if os.getpid() == 1 else 0
if not script:
    if os.getppid() == 1:
        os.setpgid(0, 0)
    os.environ["{COMMAND_PID_VARIABLE}"] = str(os.getpid())
    _signal.signal(_signal.SIGPIPE, _signal.SIG_DFL)
    _signal.signal(_signal.SIGXFSZ, _signal.SIG_DFL)
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, awaited)
    try:
        os.execvp(command[0], command)
    except OSError as e:
        print(f"cannot start {{command[0]}}: {{e.strerror}}; check spec.trainer.command", file=sys.stderr)
        sys.exit(127)
number = _signal.sigwait(awaited)
while number == _signal.SIGCHLD:
    ended, status = os.waitpid(-1, os.WNOHANG)
    if ended == script:
        sys.exit(128 + os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status))
    if not ended:
        number = _signal.sigwait(awaited)
try:
    os.kill(-1, _signal.SIGKILL)
    import json
    with open(record_file) as saved, open(os.environ["{RECORD_FILE_VARIABLE}"], "a") as message:
        print(json.dumps({{"siteRecord": json.load(saved)}}, separators=(",", ":")), file=message)
finally:
    os._exit(128 + number)"""
# For an image without python3 on its PATH. When PID 1 exits, the kernel kills the rest of the container.
_SHELL_INIT: Final = f"""shift
trap "exit 143" TERM INT QUIT HUP
/bin/sh -c 'export {COMMAND_PID_VARIABLE}=$$; exec "$@"' sh "$@" &
wait $!"""


def add_init_process(pod: Mapping[str, Any], policy: PolicySpec, *, lacks_shell: bool) -> dict[str, Any]:
    """Return a client's pod spec whose processes are all killed as soon as the pod is told to stop."""
    (client,) = pod["containers"]
    program = "python3" if lacks_shell else client["command"][0]
    init = run_python(_INIT, program, otherwise=_SHELL_INIT)
    client = {**client, "command": [*init, _locate_record(policy), *client["command"]]}
    return {**pod, "containers": [client], "terminationGracePeriodSeconds": _GRACE_SECONDS}


def _locate_record(policy: PolicySpec) -> str:
    if policy.outputs.claim:
        return f"{names.OUTPUTS_MOUNT}/{RECORD_FILE}"
    return f"{names.STATE_FOLDER}/{STATE_RECORD_FILE}"


def closed_network_policy(site_job: Raw) -> Manifest:
    """Return a client's NetworkPolicy without any allowed traffic. It needs only fields that every SiteJob has."""
    metadata = site_job["metadata"]
    job = site_job["spec"]["job"]
    owner = Owner(names.SITE_JOB, metadata["namespace"], metadata["name"], metadata["uid"])
    tags = labels(job["name"], job["uid"], names.CLIENT, **{names.SITE_LABEL: site_job["spec"]["site"]})
    selector = {label: tags[label] for label in (names.UID_LABEL, names.ROLE_LABEL, names.SITE_LABEL)}
    return network.policy(owner.name, owner, tags, selector, ingress=[], egress=[])
