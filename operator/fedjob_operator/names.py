"""Names that are visible outside the operator: kinds, labels, annotations, ports, paths in pods, objects.  PURE"""

from __future__ import annotations

import hashlib
from typing import Final

# isort: off
from fedjob.api.v1alpha1.names import (
    AGGREGATOR as AGGREGATOR,
    ASSIGNMENT_ANNOTATION as ASSIGNMENT_ANNOTATION,
    AUTHORITY_SECRET as AUTHORITY_SECRET,
    CHILD_PREFIX as CHILD_PREFIX,
    CLIENT as CLIENT,
    DENIAL_REASON_ANNOTATION as DENIAL_REASON_ANNOTATION,
    COMPLETE_ANNOTATION as COMPLETE_ANNOTATION,
    ENDED_ANNOTATION as ENDED_ANNOTATION,
    FEDERATED_JOB as FEDERATED_JOB,
    FEDERATED_SITE as FEDERATED_SITE,
    GROUP as GROUP,
    IMAGE_ANNOTATION as IMAGE_ANNOTATION,
    INITIAL_FILE as INITIAL_FILE,
    INITIAL_FOLDER as INITIAL_FOLDER,
    JOB as JOB,
    JOB_LABEL as JOB_LABEL,
    JOB_REPORT as JOB_REPORT,
    JOINING_SECRET as JOINING_SECRET,
    LEASE as LEASE,
    LIMIT_RANGE as LIMIT_RANGE,
    MADE_INITIAL_FILE as MADE_INITIAL_FILE,
    OPERATOR_LEASE as OPERATOR_LEASE,
    PLACEMENT_ANNOTATION as PLACEMENT_ANNOTATION,
    POD as POD,
    RECORDS as RECORDS,
    ROLE_LABEL as ROLE_LABEL,
    REFERENCES_LABEL as REFERENCES_LABEL,
    REMOTE_LABEL as REMOTE_LABEL,
    RUN_FOLDER as RUN_FOLDER,
    RUN_LABEL as RUN_LABEL,
    SECURITY_ANNOTATION as SECURITY_ANNOTATION,
    SERVER as SERVER,
    SITE_CATALOG as SITE_CATALOG,
    SITE_JOB as SITE_JOB,
    SITE_KEY_SECRET as SITE_KEY_SECRET,
    SITE_LABEL as SITE_LABEL,
    SITE_POLICY as SITE_POLICY,
    SITE_SECRET as SITE_SECRET,
    STATE_FOLDER as STATE_FOLDER,
    TEMPLATE_ANNOTATION as TEMPLATE_ANNOTATION,
    UID_LABEL as UID_LABEL,
    UPLOADED_ANNOTATION as UPLOADED_ANNOTATION,
    USER as USER,
    VOLUME_CLAIM as VOLUME_CLAIM,
    Kind as Kind,
    is_own as is_own,
)
from fedjob.base.environment import CODE_FOLDER as CODE_FOLDER
# isort: on

API_VERSION: Final = f"{GROUP}/v1alpha1"

FIELD_MANAGER: Final = f"{GROUP}/operator"  # of children, and of the status fields that the operator sets
PROGRESS_MANAGER: Final = f"{GROUP}/progress"  # of the status fields that a job's server reports
RECORD_MANAGER: Final = f"{GROUP}/record"  # of the record of a job on its claim
WEBHOOK_MANAGER: Final = f"{GROUP}/webhook"  # of status.announced of a job
PEER_KEY_MANAGER: Final = f"{GROUP}/peer-key"  # of the entries of a client's Secret that outlast its certificate

MANAGED_BY: Final = "app.kubernetes.io/managed-by"
MANAGER: Final = "fedjob"
QUEUE_LABEL: Final = "kueue.x-k8s.io/queue-name"
METRICS_LABEL: Final = f"{GROUP}/metrics"  # of pods whose metrics may be scraped
ACTIVITY_CONDITION: Final = f"{GROUP}/Activity"  # of a running pod: its message says what the pod waits for or does
HASH_ANNOTATION: Final = f"{GROUP}/desired-hash"
COPY: Final = "copy"  # role of the pod that copies the model or the results of an earlier job
CLEANUP: Final = "cleanup"  # role of the pod that removes the sites' updates from the volume of a deleted job
QUERY: Final = "query"  # role of the pod that runs a job's query at a site
ERASER: Final = "eraser"  # role of the pod that deletes the result of a query
SNAPSHOT_LABEL: Final = f"{GROUP}/snapshot"  # of a query's Job and pod: the ID of that result
CLAIM_ANNOTATION: Final = f"{GROUP}/claim-uid"  # of its Job: the claim that it copies to
GATEWAY: Final = "gateway"  # role of the pods through which sites in other clusters reach the hub
SETTINGS_ANNOTATION: Final = f"{GROUP}/settings"  # of a Job: digest of the editable settings that its process has read
RESTRICTIONS_ANNOTATION: Final = f"{GROUP}/restrictions"  # of a client's Job: digest of what its policy demands of it
OUTPUTS_ANNOTATION: Final = f"{GROUP}/outputs"  # of a client's Job: CLAIM/FOLDER of its outputs
STATE_ANNOTATION: Final = f"{GROUP}/state"  # of a client's ConfigMap: see `sitejob.manifests.state`
STATE: Final = "state"  # role of the claim for a script's state that a site creates for a job
OWN_CLAIMS_ANNOTATION: Final = f"{GROUP}/own-claims"  # of a client's Job that mounts such claims
KEEP_LABEL: Final = f"{GROUP}/keep"  # of such a claim that even the site's administrator should not delete
UNUSED_ANNOTATION: Final = f"{GROUP}/unused-since"  # of a claim for state: when its job was found complete or deleted
FORMAT_ANNOTATION: Final = f"{GROUP}/format"  # of the Secrets of the CA and of a site; without it, the format is 1
NOT_AFTER_ANNOTATION: Final = f"{GROUP}/not-after"  # of the certificate in a Secret, for people
# On the Secret of the CA: a new value requests a rotation; the last value for which one was started; and since when
# every certificate in use matches the present step.
ROTATE_ANNOTATION: Final = f"{GROUP}/rotate-authority"
ROTATED_ANNOTATION: Final = f"{GROUP}/rotated-authority"
FOLLOWED_ANNOTATION: Final = f"{GROUP}/followed-since"
# On a SitePolicy: the number of entries of a ledger whose loss its administrator accepts.
LEDGER_LOSS_ANNOTATION: Final = f"{GROUP}/accept-ledger-loss"
# On a SitePolicy: fields that it was written with, separated by blanks. Earlier definitions drop them, but keep this.
REQUIRES_ANNOTATION: Final = f"{GROUP}/requires"
LEDGER: Final = f"{CHILD_PREFIX}ledger"  # ConfigMap with the charges of a site's privacy budgets
LEDGER_HEAD: Final = f"{LEDGER}-head"  # ConfigMap with their number

HUB_UID: Final = "hub"  # in the identities of the hub and of sites, in place of a job's UID, which it cannot equal
JOB_PORT: Final = 8443  # a job's server and its Service
HUB_PORT: Final = 8443  # the operator's endpoint for progress reports
ENROLMENT_PORT: Final = 8444  # the operator's endpoint for sites without a certificate
METRICS_PORT: Final = 8080  # of the operator, of servers and of clients
PEER_PORT: Final = 8445  # a client, for other sites of its job
RENDEZVOUS_PORT: Final = 29500  # torchrun between the nodes of one site

# Folders in pods. Only those below STATE, AUDIT, OUTPUTS and SCRATCH are writable; the root file system is read-only.
INITIAL_MODEL, TAKE_MODEL, RUN_FOLDER_MAKER = "initial-model", "take-model", "run-folder"
BASE_PROVIDER: Final = "base-model"  # the init container of a client whose job has a base model or inputs
OWN_INIT_CONTAINERS: Final = (INITIAL_MODEL, TAKE_MODEL, RUN_FOLDER_MAKER, BASE_PROVIDER)
TRACKER: Final = "tracker"  # the native sidecar of a server with spec.tracking
CONFIG_FOLDER: Final = "/etc/fedjob"
TLS_FOLDER: Final = "/var/run/fedjob/tls"
DATA_FOLDER: Final = "/data"
BASE_MOUNT: Final = "/var/lib/fedjob-base"
INPUTS_MOUNT: Final = "/var/lib/fedjob-inputs"
AUDIT_MOUNT: Final = "/var/log/fedjob-audit"
PRIVACY_MOUNT: Final = "/var/lib/fedjob-privacy"
PRIVACY_FOLDER: Final = "_privacy"  # in a site's state claim; no SiteJob can have this name
OUTPUTS_MOUNT: Final = "/var/lib/fedjob-outputs"
SCRATCH_FOLDER: Final = "/tmp"
FIRST_FOLDER: Final = "/var/lib/fedjob-first"  # where a job's code writes the initial model
CA_FOLDER: Final = "/etc/fedjob-ca"
CA_FILE: Final = "ca.crt"  # in CA_FOLDER, whatever the ConfigMap's key is
CONFIG_FILE: Final = "config.json"
METRICS_LISTEN: Final = f"[::]:{METRICS_PORT}"
TERMINATION_FILE: Final = "/dev/termination-log"


SERVICE = Kind("Service", "", "v1", "services")
CONFIG_MAP = Kind("ConfigMap", "", "v1", "configmaps")
SECRET = Kind("Secret", "", "v1", "secrets")
DISRUPTION_BUDGET = Kind("PodDisruptionBudget", "policy", "v1", "poddisruptionbudgets")
NETWORK_POLICY = Kind("NetworkPolicy", "networking.k8s.io", "v1", "networkpolicies")
EVENT = Kind("Event", "", "v1", "events")
NAMESPACE = Kind("Namespace", "", "v1", "namespaces")
_ADMISSION: Final = "admissionregistration.k8s.io"
ADMISSION_POLICY = Kind("ValidatingAdmissionPolicy", _ADMISSION, "v1", "validatingadmissionpolicies")
ADMISSION_BINDING = Kind("ValidatingAdmissionPolicyBinding", _ADMISSION, "v1", "validatingadmissionpolicybindings")

KINDS = {
    kind.name: kind
    for kind in (
        FEDERATED_JOB, FEDERATED_SITE, SITE_JOB, SITE_POLICY, JOB, POD, SERVICE, CONFIG_MAP, SECRET, VOLUME_CLAIM,
        DISRUPTION_BUDGET, NETWORK_POLICY, EVENT, LEASE, JOB_REPORT, SITE_CATALOG,
    )
}  # fmt: skip


def digest(text: str, length: int = 8) -> str:
    """Return the first `length` hexadecimal digits of the SHA-256 of `text`."""
    return hashlib.sha256(text.encode()).hexdigest()[:length]


def base(job: str, uid: str) -> str:
    """Return the prefix of the names of a job's children: `fj-<job>-<hash of the uid>`, at most 52 characters.

    The hash distinguishes jobs of the same name: one that was recreated, or two from different namespaces at one site.
    """
    return f"{CHILD_PREFIX}{job}-{digest(uid)}"


def secret(kind: str, name: str, uid: str) -> str:
    """Return the name of the Secret with the certificate of a FederatedJob's server or of a SiteJob."""
    return base(name, uid) if kind == FEDERATED_JOB.name else name


def server_job(job: str, uid: str, run: int) -> str:
    """Return the name of the Job for a run of the server."""
    return f"{base(job, uid)}-s{run}"


def cleanup_job(claim: str) -> str:
    """Return the name of the Job that cleans the volume of a deleted job."""
    return f"{claim}-clean"


def site_job(job: str, uid: str, site: str) -> str:
    """Return the name of a site's SiteJob: at most 58 characters, so that the names of its Jobs fit into 63."""
    name = f"{CHILD_PREFIX}{job}-{site}"
    return f"{name[:46].rstrip('-')}-{digest(f'{uid}/{site}', 10)}"


def client_job(site_job: str, run: int, nodes: int = 1) -> str:
    """Return the name of the Job for a run of a site's script.

    The name must be a DNS label, with the index of each pod if there are several. After many runs, it is shortened.
    """
    name = f"{site_job}-c{run}"
    index = f"-{nodes - 1}" if nodes > 1 else ""
    if len(name + index) <= 63:
        return name
    return f"{site_job[:46].rstrip('-')}-{digest(name, 12)}"


def enrolment_host(trust_domain: str) -> str:
    """Return the server name at which the hub accepts sites without a certificate."""
    return f"enrol.{trust_domain}"


def remote_job_host(service: str, namespace: str, trust_domain: str) -> str:
    """Return the server name by which the gateway finds a job's server."""
    return f"{service}.{namespace}.jobs.{trust_domain}"


def service_host(service: str, namespace: str) -> str:
    """Return the DNS name of a Service, without the cluster domain, which differs between clusters."""
    return f"{service}.{namespace}.svc"
