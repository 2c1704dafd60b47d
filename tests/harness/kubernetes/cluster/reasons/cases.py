"""All cases, by the cluster that they need."""

from __future__ import annotations

from typing import Final

from fedjob.api.v1alpha1 import adoption
from fedjob.api.v1alpha1.defects import KINDS
from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, POLICY_CONDITIONS, SITE_CONDITIONS

from . import ends, hub, pods, refusals, rounds, sites
from .case import Case, Told, admitted, server

TOGETHER: Final = (*rounds.CASES, *ends.CASES, *pods.CASES, *refusals.CASES, *sites.CASES, *hub.CASES)
FEW_RIGHTS: Final = hub.FEW_RIGHTS
TAINTED_NODE: Final = pods.TAINTED_NODE
LOST_NODE: Final = pods.LOST_NODE
CASES: Final[tuple[Case, ...]] = (*TOGETHER, *FEW_RIGHTS, *TAINTED_NODE, *LOST_NODE)
FOLLOW: Final = frozenset({
    Told("FederatedJob", "Admitted", "NotAccepted"),
    Told("FederatedJob", "QuorumReached", "WaitingForSites"),
    Told("FederatedJob", "Complete", "Failed"),
    server("NoSiteYet"),
    admitted("WaitingForDecisions"),
})  # fmt: skip
"""Reasons that only refer to another condition, which has the cause. The cases of that condition show them too."""
_FAR: Final = "it needs another cluster: tests/e2e/control_plane/operator/test_remote_sites.py"
_KMS: Final = "it needs a KMS: tests/e2e/control_plane/operator/test_kms.py"
_KEYS: Final = "no job shows it: tests/e2e/control_plane/operator/test_site_keys.py"
_DELETION: Final = "it takes several steps: tests/e2e/control_plane/operator/test_deletion.py"
_AUDIT: Final = "it concerns no job: tests/e2e/control_plane/operator/cli/test_audit.py"
_LEDGER: Final = "a job shows it as LedgerNotReady: tests/unit/policy/test_budgets.py"
_TURNS: Final = "it takes a second job: tests/e2e/nodes/test_turns.py"
_DATABASE: Final = "it needs a database: tests/e2e/nodes/test_machine_databases.py"
_TRACKER: Final = "it holds up no job: tests/e2e/nodes/test_tracking.py"
_INITIAL: Final = "it takes a file or a second job: tests/e2e/nodes/test_initial_model.py"
_SOURCE: Final = "it takes a second job: tests/unit/operator/federatedjob/test_initial_model.py"
_CHECKS: Final = "no job shows it: tests/e2e/control_plane/operator/test_acceptance.py"
_RESUME: Final = "it follows a failure: tests/e2e/control_plane/operator/cli/test_resume.py"
_VOLUME: Final = "it follows trouble with the volume: tests/unit/operator/federatedjob/test_volume.py"
_RESTORE: Final = "it takes an earlier job: tests/e2e/control_plane/operator/cli/test_adoption.py"
NOT_HERE: Final = {
    **{Told("FederatedJob", "Accepted", reason): _RESTORE for reason in adoption.REASONS},
    **dict.fromkeys((admitted("WaitingForUpload"), admitted("WaitingForJob")), _INITIAL),
    Told("FederatedJob", "Failed", "InitialModelInvalid"): _INITIAL,
    Told(
        "FederatedJob", "Failed", "NoScores"
    ): "it takes an initial model: tests/unit/workflows/test_only_evaluation.py",
    Told("FederatedJob", "Accepted", "InitialJobNotFound"): _INITIAL,
    Told("FederatedJob", "Accepted", "InitialJobUnusable"): _SOURCE,
    **{Told("FederatedJob", "SitesAvailable", reason): _TURNS for reason in JOB_CONDITIONS["SitesAvailable"].reasons},
    admitted("Queued"): "it lasts one reconcile: tests/unit/operator/federatedjob/test_decisions.py",
    Told("SiteJob", "Running", "DatabaseUnavailable"): _DATABASE,
    Told("SiteJob", "Finished", "QueryFailed"): _DATABASE,
    admitted("CopyingModel"): _SOURCE,
    admitted("CopyFailed"): _SOURCE,
    **{Told("SitePolicy", "ChecksValid", reason): _CHECKS for reason in POLICY_CONDITIONS["ChecksValid"].reasons},
    **{
        Told(
            "SitePolicy", "WebhookReady", reason
        ): "no job shows it: tests/e2e/control_plane/operator/cli/test_catalog.py"
        for reason in POLICY_CONDITIONS["WebhookReady"].reasons
    },
    Told("SitePolicy", "SettingsEffective", "NoEffect"): "no job shows it: tests/unit/policy/test_ineffective.py",
    **{Told("SitePolicy", "Audited", reason): _AUDIT for reason in POLICY_CONDITIONS["Audited"].reasons},
    Told("FederatedJob", "CertificatesReady", "KmsUnavailable"): _KMS,
    Told("SiteJob", "Running", "ScriptCutOff"): "after a job's end: tests/e2e/nodes/test_script_conditions.py",
    Told(
        "SiteJob", "Running", "Stopping"
    ): "it lasts until a pod is gone: tests/unit/operator/sitejob/test_stopping.py",
    Told("SiteJob", "Running", "KmsUnavailable"): _KMS,
    Told("FederatedJob", "Progressing", "SiteUnavailable"): "see tests/e2e/control_plane/operator/cli/test_outage.py",
    Told("SiteJob", "Finished", "RestartBudgetExhausted"): "only sites of earlier releases report it",
    Told("FederatedJob", "Accepted", "NoGateway"): _FAR,
    Told("FederatedJob", "Accepted", "SiteUninstalled"): _FAR,
    Told("SiteJob", "Running", "HubUnreachable"): _FAR,
    Told("SiteJob", "Running", "FetchingBase"): "it needs an upload: tests/e2e/nodes/test_base_sites.py",
    Told("SiteJob", "Running", "NoRoomForBase"): "it needs an upload: tests/e2e/nodes/test_base_sites.py",
    Told("SiteJob", "Running", "GpuUnusable"): "it needs a GPU: tests/unit/operator/sitejob/test_gpu_faults.py",
    Told("SiteJob", "Finished", "BaseUnavailable"): "it needs an upload: tests/e2e/nodes/test_base_sites.py",
    Told("SiteJob", "Finished", "ImageUnsupported"): "it needs another image: tests/e2e/nodes/test_python_api.py",
    Told("FederatedJob", "Failed", "UnsupportedVersion"): "it needs another image: tests/e2e/nodes/test_python_api.py",
    Told("SiteJob", "Running", "BatchJobs"): "it needs Slurm: tests/e2e/nodes/test_machine_sites.py",
    **{
        Told("FederatedSite", kind, reason): _FAR
        for kind in ("Enrolled", "Connected")
        for reason in SITE_CONDITIONS[kind].reasons
    },
    **{Told("SitePolicy", "Connected", reason): _FAR for reason in POLICY_CONDITIONS["Connected"].reasons},
    **{Told("SitePolicy", "SiteKeyReady", reason): _KEYS for reason in POLICY_CONDITIONS["SiteKeyReady"].reasons},
    **{Told("SitePolicy", "LedgerReady", reason): _LEDGER for reason in POLICY_CONDITIONS["LedgerReady"].reasons},
    Told(
        "FederatedJob", "Progressing", "RoundOverdue"
    ): "it takes more than five minutes: tests/unit/operator/federatedjob/test_timing.py",
    Told(
        "FederatedJob", "Failed", "WorkflowFailed"
    ): "this hub denies such code: tests/process/test_custom_workflow.py",
    **{
        Told("FederatedJob", "Failed", reason): "it needs boosted trees: tests/e2e/nodes/test_boosted_trees.py"
        for reason in ("ColumnsDiffer", "OneClass", "DataChanged")
    },
    Told("FederatedJob", "Failed", "NoSplit"): "it needs boosted trees: tests/unit/workflows/test_boosted_trees.py",
    **{
        Told("FederatedJob", "Failed", reason): "it needs a regression: tests/unit/regression/test_failures.py"
        for reason in ("Collinearity", "Separation", "NotConverged", "TooFewRows")
    },
    **{Told("FederatedJob", "Failed", reason): "all take one path: tests/process/test_defects.py" for reason in KINDS},
    **{Told("FederatedJob", "Tracking", reason): _TRACKER for reason in JOB_CONDITIONS["Tracking"].reasons},
    Told("SiteJob", "Running", "WaitingForNode"): "it needs a second node: tests/e2e/nodes/test_nodes.py",
    server("WaitingForNode"): "its events are read like a script's: tests/unit/operator/resources/test_pod_waits.py",
    server("PodSetupFailed"): "it needs a broken node: tests/unit/operator/resources/test_pod_waits.py",
    server("ConfigMissing"): "no variable of a server's pod comes from a Secret or ConfigMap",
    server("VolumeNotFound"): "the operator makes the claim, and reports its loss as VolumeReady",
    Told("FederatedJob", "VolumeReady", "VolumeDeleting"): _DELETION,
    Told("FederatedJob", "VolumeReady", "VolumeLost"): _DELETION,
    Told("FederatedJob", "VolumeReady", "VolumeAvailable"): _VOLUME,
    Told("FederatedJob", "Failed", "StateLost"): _DELETION,
    Told("FederatedJob", "Failed", "ChangeRefused"): "it takes two attempts: tests/process/test_attempts.py",
    Told("FederatedJob", "Accepted", "NotResumable"): _RESUME,
    admitted("Resuming"): "it follows a failure: tests/unit/operator/federatedjob/test_continuation.py",
    server("Evicted"): "a server writes only to its volume: tests/unit/operator/common/test_restart_causes.py",
    admitted("PodSecurity"): "it judges pods alone",
}
"""Reasons without a case, and why."""
