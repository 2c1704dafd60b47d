"""Audit logs in a site's namespace: the operator's ConfigMaps, and archives and clients' logs through a temporary pod."""

from __future__ import annotations

import re
import tarfile
import tempfile

from ...api.limits import AUDIT_FILE
from ...api.v1alpha1.names import CONFIG_MAP, JOB_LABEL, RECORDS, ROLE_LABEL, STATE_FOLDER, VOLUME_CLAIM
from ...base.text.formatting import names_text, plural
from ...trust.audit import AUDIT_FOLDER, SEGMENT_LABEL, verification
from ...trust.audit.logs import Finding, Logs
from ..client import Connection
from ..errors import ApiFailure, ClusterError, ExecFailed
from ..volumes import reader_pod
from .audit_files import FILES_ON_CLAIM, read_segment, read_stream
from .site_claim import reader

_NAME = re.compile("[a-z0-9][a-z0-9.-]*")
_PAGE = "50"
# Needs only Python, so that any image with it serves. Scripts can make links and pipes in their folders.
_AS_TAR = """
import errno, fnmatch, pathlib, stat, sys, tarfile
def find(path, parts):  # `glob` and `is_file` would leave out a log on any error
    try:
        if not parts:
            return [path] if stat.S_ISREG(path.lstat().st_mode) else []
        matches = [each for each in path.iterdir() if fnmatch.fnmatchcase(each.name, parts[0])]
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return []
    except OSError as e:
        if e.errno == errno.ELOOP:
            return []
        sys.exit(f"{path.relative_to(top)}: {e.strerror}")
    return [found for each in matches for found in find(each, parts[1:])]
top = pathlib.Path(sys.argv[1])
with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", dereference=True) as archive:
    for path in sorted(find(top, sys.argv[3].split("/"))):
        try:
            file = path.open("rb")
        except OSError as e:
            sys.exit(f"{path.relative_to(top)}: {e.strerror}")
        entry = archive.gettarinfo(arcname=str(path.relative_to(top)), fileobj=file)
        entry.size = min(entry.size, int(sys.argv[2]))
        archive.addfile(entry, file)
        file.close()
"""


async def read_operator(logs: Logs, cluster: Connection) -> str:
    """Add the live part of the operator's log, and return the connection's namespace."""
    namespace, token = cluster.namespace, ""
    while True:
        query = [("labelSelector", SEGMENT_LABEL), ("limit", _PAGE), ("continue", token)]
        page = await cluster.get(CONFIG_MAP.path(namespace), f"list configmaps in namespace {namespace}", query)
        for raw in page["items"]:
            read_segment(logs, f"configmap/{raw['metadata']['name']}", raw)
        if not (token := page["metadata"].get("continue") or ""):
            return namespace


def claims_with_archives(logs: Logs) -> set[str]:
    """Return the claims of the archives whose entries are not all in the logs."""
    return {archive.claim for archive in verification.find_incomplete(logs) if _NAME.fullmatch(archive.claim)}


async def read_archives(logs: Logs, cluster: Connection, image: str | None) -> None:
    """Add the archives that the operator's log names, also in its archived part. image: as for `read_clients`."""
    done: set[str] = set()
    while unread := claims_with_archives(logs) - done:
        for claim in sorted(unread):
            await _read_claim(logs, cluster, claim, image, "operator")
        done |= unread


async def read_clients(logs: Logs, cluster: Connection, image: str | None) -> None:
    """Add the logs on all claims that the operator's log names. image: of the temporary pods; None: find one."""
    for claim in claims(logs):
        await _read_claim(logs, cluster, claim, image, "client")


def claims(logs: Logs) -> list[str]:
    """Return the claims that clients were started with."""
    return sorted({claim for claim in _claims_of_runs(logs) if isinstance(claim, str) and _NAME.fullmatch(claim)})


def notes(logs: Logs, *, clients_read: bool, archives_read: bool) -> list[Finding]:
    """Return where the entries are that were not read."""
    found = []
    if not archives_read and (holders := claims_with_archives(logs)):
        found.append(
            Finding("archive", f"older entries are on the claim {', '.join(sorted(holders))}, and were not read")
        )
    if without := _claims_of_runs(logs).count(None):
        how = "read one with `kubectl -n NAMESPACE logs POD | fedjob audit show -`, and set storage or audit.claim in the policy"
        said = f"{plural(without, 'run')} had no claim, so that entries are only in the logs of pods; {how}"
        found.append(Finding("clients", said))
    if not clients_read and (unread := claims(logs)):
        found.append(
            Finding("clients", f"their logs are on the claim {names_text(unread)}; add --clients to read them")
        )
    return found


def _claims_of_runs(logs: Logs) -> list[object]:
    starts = (entry for entry in logs.entries() if entry.event == "start" and entry.writer == "operator")
    return [entry.facts.get("claim") for entry in starts]


async def _read_claim(logs: Logs, cluster: Connection, claim: str, image: str | None, writer: str) -> None:
    """Add the files of one kind of writer from a claim."""
    what = f"get the persistentvolumeclaim {claim} in namespace {cluster.namespace}"
    try:
        found = await cluster.get(VOLUME_CLAIM.path(cluster.namespace, claim), what)
    except ApiFailure as e:
        if e.status != 404:
            raise
        logs.notes.append(Finding(f"claim {claim}", "does not exist any more"))
        return
    is_of_one_job = (found["metadata"].get("labels") or {}).get(ROLE_LABEL) == RECORDS
    if is_of_one_job and not found["spec"].get("volumeName"):
        return  # no pod has mounted it, and a reader would wait for a volume or choose the job's node
    job = found["metadata"]["labels"].get(JOB_LABEL, "") if is_of_one_job else ""
    command = ["python", "-c", _AS_TAR, f"{STATE_FOLDER}/", str(AUDIT_FILE.value + 1), FILES_ON_CLAIM[writer]]
    with tempfile.TemporaryFile() as copy:
        async with reader(cluster, reader_pod.Purpose(claim, job, folder=AUDIT_FOLDER), image) as pod:
            try:
                async for data in cluster.execute(cluster.namespace, pod, reader_pod.READER, command):
                    copy.write(data)
            except ExecFailed as e:
                raise ClusterError(f"cannot read the claim {claim}: {e.words or f'exit code {e.exit_code}'}") from None
        copy.seek(0)
        try:
            with tarfile.open(fileobj=copy, mode="r:") as archive:
                for member in archive:
                    if member.isfile() and (stream := archive.extractfile(member)):
                        read_stream(logs, f"{claim}/{AUDIT_FOLDER}/{member.name}", stream, stored=True, writer=writer)
        except tarfile.TarError as e:
            raise ClusterError(f"cannot read the claim {claim}: the pod's output is no archive: {e}") from None
