"""Conditions and their reasons: the closed list of what a status reports, and what to do about it.  PURE

Events and `fedjob status` show a condition's message followed by the remedy of its reason, so a message contains only
what the remedy cannot: names, amounts and the words of other programs.

docs/reference/conditions.md prints these tables; a test compares. Reasons are part of the API: scripts and alerts match them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fedjob.api.v1alpha1 import defects


@dataclass(frozen=True)
class Reason:
    """The meaning of a condition's reason, and what to do about it.

    action: what a person should do; "" if nothing. promise: how the job goes on, which is untrue once it has ended.
    """

    meaning: str
    action: str = ""
    promise: str = ""

    def remedy(self, *, ended: bool = False) -> str:
        """Return the action, followed by the promise unless the job has ended."""
        if ended or not self.promise:
            return self.action
        return f"{self.action} {self.promise}"


@dataclass(frozen=True)
class Condition:
    """A type of condition and its reasons."""

    meaning: str
    reasons: Mapping[str, Reason]


UNAVAILABLE: Final = "SiteUnavailable"
PODS_ARE_COMING: Final = "WaitingForPods"
NODE_IS_COMING: Final = "WaitingForNode"
NO_NODE: Final = frozenset({"Unschedulable", "NodesTainted", "NodesUnsuitable"})
"""The reasons of a pod that fits none of the present nodes. An autoscaler may be about to add one."""
REMOVED: Final = "Removed"
"""The state in status.sites of a site that has left spec.sites, until the job's server reports again."""

_REFUSED: Final = {
    "QuotaExceeded": Reason(
        "A ResourceQuota of the namespace refuses an object, or demands limits; the message names it and the field.",
        "Set the field that the message names, free some of the quota, or have it changed.",
    ),
    "LimitRange": Reason(
        "A pod or volume violates a LimitRange of the namespace; the message names it, the field and the allowed amount.",
        "Set the field that the message names, or have the LimitRange changed: `kubectl describe limitranges` in its "
        "namespace shows it.",
    ),
    "PodSecurity": Reason(
        "The pod violates the Pod Security Standard that the namespace enforces.", "Change what the message names."
    ),
    "WebhookDenied": Reason(
        "An admission webhook rejects an object of the job.",
        "Set the field that the message names, or ask the administrator of that webhook.",
    ),
}

_CATCH_UP: Final = "`fedjob track JOB -n NAMESPACE` with the tracker's option sends what is missing from your machine."
_RESTART: Final = f"`fedjob suspend` and `fedjob resume` start the server with a sidecar. {_CATCH_UP}"

_KMS_UNAVAILABLE: Final = Reason(
    "The KMS with the key of the hub's CA does not sign the certificate.",
    "Ask the hub's administrator: the operator's log has the cause. Valid certificates are not affected.",
)

_UNSUPPORTED_SITE: Final = Reason(
    "The hub rejects a site in another cluster, whose release is too old. The site gets no assignments.",
    "The site's administrator must upgrade the site, which then reconnects by itself.",
)
_UNINSTALLED: Final = Reason(
    "A site in another cluster has reported the deletion of its release or namespace. The servers of jobs refuse it.",
    "The site's administrator can install fedjob-site again; in a new namespace, with a new join code.",
)

_MEND_DEFECT: Final = "Correct the defect or accept it, as the message says, then resume the job."
_SEE_THE_LOG: Final = (
    "See the message, and the log (`fedjob logs`). If a site keeps its log, try the job with `fedjob run`."
)
_PODS: Final = {
    **_REFUSED,
    "PodRefused": Reason("The API server rejects the pod.", "See the message from the API server."),
    "ImagePull": Reason(
        "The image cannot be pulled; the message is from the kubelet.",
        "Check the image name in spec.trainer.image, and that the nodes can reach its registry or a mirror "
        "(spec.pods.imageMirrors of the SitePolicy).",
        promise="The pull is retried automatically.",
    ),
    "ImageNotFound": Reason(
        "The image does not exist in its registry.",
        "Push the image, also to a site's mirror, or correct its name and tag in spec.trainer.image.",
    ),
    "ImagePullDenied": Reason(
        "The registry denies access to the image: it requires other credentials, or the image does not exist.",
        "Add a pull secret of the pod's namespace to imagePullSecrets of the operator's chart, or to the site's "
        "mirror (spec.pods.imageMirrors of the SitePolicy), or correct the name in spec.trainer.image.",
    ),
    "InvalidImageName": Reason(
        "The image name is invalid.",
        "Correct spec.trainer.image: lower-case letters, in the form REGISTRY/NAME:TAG.",
    ),
    "ConfigMissing": Reason(
        "A Secret or ConfigMap that the pod's environment references does not exist, or lacks the key.",
        "Create what the message names in the pod's namespace.",
        promise="The pod then starts automatically.",
    ),
    "ContainerError": Reason(
        "The kubelet cannot start the container.",
        "See the message. Details are in `kubectl describe pod`, or on a machine in `fedjob-site status`.",
    ),
    "PodSetupFailed": Reason(
        "The pod has a node, which cannot prepare its runtime, network or devices; the message has the newest warning.",
        "See the message. Details are in `kubectl describe pod`. If the node lacks the container runtime, correct "
        "spec.pods.runtimeClassName or spec.pods.gpuRuntimeClassName of the SitePolicy.",
        promise="The pod starts automatically once the cause is fixed.",
    ),
    NODE_IS_COMING: Reason("The Cluster Autoscaler or Karpenter is adding a node for the pod."),
    "Unschedulable": Reason(
        "No node has room for the pod; the scheduler's message counts the nodes that each cause rules out.",
        "If no node has the resource, follow the message. Otherwise wait, request less, or free, add or restore a node. "
        "If a site's node is gone with its disk, delete the job's claims with the roles state and records there.",
    ),
    "NodesTainted": Reason(
        "The nodes that may have room have a taint that the pod does not tolerate.",
        "Tolerate the taint in spec.pods.tolerations or gpuTolerations of the SitePolicy (for the server: "
        "spec.server.scheduling.tolerations), or remove it from a node. `kubectl describe nodes` shows "
        "taints.",
    ),
    "NodesUnsuitable": Reason(
        "No node has the labels that the pod requires.",
        "Label a node, or correct spec.pods.nodeSelector or gpuNodeSelector of the SitePolicy (for the server: "
        "spec.server.scheduling.nodeSelector).",
    ),
    "VolumeNotFound": Reason(
        "The PersistentVolumeClaim that the pod mounts does not exist.",
        "Create the PersistentVolumeClaim that the message names, or correct spec.data of the SitePolicy.",
        promise="The pod then starts automatically.",
    ),
    "VolumeNotBound": Reason(
        "The PersistentVolumeClaim that the pod mounts is not bound: its StorageClass is missing, or its provisioner "
        "is missing, fails or is slow.",
        "Install or repair the provisioner of the claim's StorageClass, or create the StorageClass or a default one. "
        "A new job can name another for its server in spec.server.storage.storageClassName, and a site for its "
        "scripts in storage.storageClassName of its chart.",
        promise="The pod starts automatically once the claim is bound.",
    ),
    "MountFailed": Reason(
        "A volume of the pod cannot be mounted: a ConfigMap or its key is missing (for the volume ca-bundle: "
        "the one in caBundle), the storage fails, or the volume is attached to another node.",
        "See the message. Details are in `kubectl describe pod`, or on a machine in `fedjob-site status`.",
        promise="The pod starts automatically once the cause is fixed.",
    ),
    "NodeLost": Reason(
        "The pod's node does not respond. No replacement starts while this pod may still be running.",
        "Restore the node, delete the Node, or taint it with node.kubernetes.io/out-of-service.",
    ),
    "WaitingForQueue": Reason(
        "A queue has not admitted the pods, or has preempted them for a job of higher priority.",
        "`kubectl describe workloads` in the pods' namespace shows what they wait for. Without Kueue, remove "
        "spec.scheduling.queueName.",
    ),
    "Restarting": Reason(
        "The process failed. It is restarted after a back-off while it has restarts left.",
        _SEE_THE_LOG,
    ),
    "OOMKilled": Reason(
        "The process exceeded its container's memory limit and was killed. It is restarted after a back-off "
        "while it has restarts left.",
        "Raise the limit that the message names, or use less memory.",
    ),
    "Evicted": Reason(
        "The kubelet evicted the pod, which exceeded a limit of its disk or ran on a node short of memory or disk. "
        "The process is restarted after a back-off while it has restarts left.",
        "Raise the amount that the message names, or use less.",
    ),
}

JOB_CONDITIONS: Final[Mapping[str, Condition]] = {
    "Accepted": Condition(
        "The job is valid and may use its sites.",
        {
            "Accepted": Reason("The job can run."),
            "Invalid": Reason("The spec violates a rule; the message names the field.", "Edit the field."),
            "Unsupported": Reason(
                "The spec requires a feature that this version does not support on a cluster.",
                "Edit the field that the message names.",
            ),
            "SiteNotFound": Reason(
                "A site is not registered at this hub.", "Create its FederatedSite, or correct the name."
            ),
            "SiteNotApproved": Reason(
                "A site is registered but not approved.", "Set spec.approved of its FederatedSite to true."
            ),
            "SiteNotAllowed": Reason(
                "A site does not accept jobs from this namespace.",
                "Add the namespace to spec.allowedNamespaces of its FederatedSite.",
            ),
            "SiteForbidden": Reason(
                "The operator has no access to a site's namespace, because its Role is missing there.",
                "Install fedjob-site in that namespace with rbac.grant; the message is from the API server.",
                promise="The job then starts automatically.",
            ),
            "SiteUninstalled": _UNINSTALLED,
            "NoGateway": Reason(
                "A site is in another cluster, and the hub has no gateway through which its clients can connect.",
                "Set gateway.address in the Helm release of the hub.",
            ),
            "CodeMissing": Reason(
                "The script in spec.trainer.command is neither in spec.trainer.files nor in the runtime image, or "
                "spec.workflow.file is not in spec.trainer.files.",
                "Submit the job with its code: `fedjob submit job.yaml`, or `fedjob manifest job.yaml` to "
                "write a manifest. Or set spec.trainer.image to one that contains the script, and use the "
                "script's absolute path.",
            ),
            "ServerNotAllowed": Reason(
                "The job requests a server option, or code at the hub, that the hub does not allow.",
                "Remove the field that the message names, or have the hub's administrator set the chart value "
                "that it names.",
            ),
            "InitialJobNotFound": Reason(
                "The job of spec.model.initial.fromJob or spec.inputs, or the study's previous step, is not in the "
                "namespace, or was deleted before its results were copied.",
                "Correct the name, or create that job. If the job of the initial model was created again, delete this "
                "job too, and "
                "submit it again.",
            ),
            "InitialJobUnusable": Reason(
                "An earlier job that this one needs has failed, or has no results that this job can use.",
                "Follow the message.",
            ),
            "NotResumable": Reason(
                "spec.resumeAfterAttempt asks to continue the failed job, but it would fail again at once.",
                "Follow the message.",
                promise="The job then resumes automatically.",
            ),
            "EarlierVolumeFound": Reason(
                "An earlier job of this name has left its volume, as after a restore. The job has no pods until a "
                "person decides.",
                "To continue from that volume, run `fedjob resume JOB --adopt`. To train from the start, run "
                "`fedjob resume JOB --start-over`. Without the CLI, set the job's annotation fedjob.dev/adopt-volume "
                "or fedjob.dev/ignore-volumes to the claim's name.",
            ),
            "EarlierVolumeMissing": Reason(
                "The claim that the job is asked to adopt, or that its restored status names, is not available.",
                "Restore the claim without its ownerReferences, or correct the job's annotation "
                "fedjob.dev/adopt-volume. To train from the start, run `fedjob resume JOB --start-over`.",
            ),
            "EarlierVolumeUnusable": Reason(
                "The job cannot adopt the claim in its annotation fedjob.dev/adopt-volume. The volume is unchanged.",
                "Follow the message. To train from the start, run `fedjob resume JOB --start-over`.",
            ),
            "NameConflict": Reason(
                "An object that the job needs already exists and has another owner.",
                "Rename the job, or delete that object.",
            ),
        },
    ),
    "CertificatesReady": Condition(
        "The job's server has a valid certificate.",
        {
            "Issued": Reason("The certificate is valid."),
            "Issuing": Reason("The certificate is being issued."),
            "KmsUnavailable": _KMS_UNAVAILABLE,
        },
    ),
    "Admitted": Condition(
        "The job may have pods.",
        {
            "Admitted": Reason("The job may have pods."),
            "NotAccepted": Reason("The job is not accepted yet.", "See the condition Accepted."),
            "WaitingForUpload": Reason(
                "The base model or the file of spec.model.initial.path has not been uploaded completely. No deadline "
                "runs.",
                "Unless an upload is in progress, start or resume it: `fedjob upload JOB FILE -n NAMESPACE`, with "
                "`--base` for a base model.",
            ),
            "WaitingForJob": Reason(
                "The job of spec.model.initial.fromJob or spec.inputs, or the study's previous step, is not complete "
                "yet. No deadline runs.",
                "Wait for that job.",
                promise="This one then starts automatically.",
            ),
            "CopyingModel": Reason("A pod copies an earlier job's model or results to the server's volume."),
            "CopyFailed": Reason(
                "The pod that copies an earlier job's model or results cannot start, or has failed. It is retried.",
                "Fix what the message names. If no node can mount the volumes of both jobs, download the model and use "
                "spec.model.initial.path.",
            ),
            "WaitingForDecisions": Reason(
                "The sites in the message have not accepted, refused or denied the job yet. No deadline runs.",
                "Ask these sites; one with no answer may be disconnected. To start as soon as a quorum has accepted, "
                "submit the job again with `--set startWhen=Quorum`. The result may then lack the others.",
            ),
            "Queued": Reason("The job no longer waits for decisions, and returns to the queue of its namespace."),
            "WaitingForTurn": Reason(
                "The namespace has reached the hub's limit of running jobs. The oldest waiting job is next.",
                "Wait, suspend another job, or raise jobsAtOnce of the hub's chart.",
            ),
            "Suspended": Reason(
                "spec.suspend is true. The job has no pods and keeps its checkpoint.", "Set spec.suspend to false."
            ),
            "Suspending": Reason("spec.suspend is true. The open round is completed first."),
            "Resuming": Reason("The job is about to continue after a failure, or with other sites."),
            **_REFUSED,
            "Forbidden": Reason(
                "The API server rejects an object of the job, because of an admission rule or the operator's Role.",
                "See the message from the API server.",
            ),
            "Finished": Reason("The job has ended."),
        },
    ),
    "SitesAvailable": Condition(
        "The sites that the quorum needs have room for the job's pods. Set only once one of them has had none.",
        {
            "WaitingForSite": Reason(
                "Another job uses a site's resources or is ahead in line for them, or the site's queue has not "
                "admitted the job. The job holds no resources at its sites, and its deadlines are paused.",
                "Wait, suspend the other job, or have the site's capacity or quota raised.",
                promise="The job then continues automatically.",
            ),
            "BackingOff": Reason(
                "The job has found room at only some of its sites. It has no pods, and tries again when another job "
                "ends, or after at most an hour. Its deadlines are paused."
            ),
            "Requesting": Reason(
                "The job requests pods at its sites, and keeps those that it gets for a limited time."
            ),
            "NextInLine": Reason(
                "The site that the job has waited for has room, so it requests its other sites again."
            ),
            "Available": Reason("The job has pods at enough sites."),
        },
    ),
    "ServerReady": Condition(
        "The job's server is ready.",
        {
            "Ready": Reason("The server is ready."),
            "NotStarted": Reason("The server has no pod yet."),
            "NoSiteYet": Reason(
                "The server has no pod, because too few sites can take part: the job waits for approvals, for "
                "room at a site, or for another cause. The server's volume is kept.",
                "See status.sites for what each site waits for.",
                promise="The server then starts automatically.",
            ),
            "Pending": Reason("The server's pod is starting."),
            **_PODS,
            "Finished": Reason("The job has ended."),
        },
    ),
    "QuorumReached": Condition(
        "Enough sites are connected for a round to count.",
        {
            "Reached": Reason("Enough sites are connected."),
            "WaitingForSites": Reason(
                "Too few sites are connected; the message names the missing ones and the reasons.",
                "See status.sites.",
            ),
            "Finished": Reason("The job has ended."),
        },
    ),
    "Progressing": Condition(
        "The job completes rounds.",
        {
            "Training": Reason("The workflow is running."),
            "Waiting": Reason("The workflow has not started."),
            PODS_ARE_COMING: Reason(
                "The job needs a site whose pod waits for a node, an image or the base model, as after a drain or a "
                "preemption. No deadline runs."
            ),
            UNAVAILABLE: Reason(
                "The open round needs a site that is away; the message names it, the cause, and when the job would fail. "
                "After the hub's server.idleSeconds, the other sites give up their pods.",
                "Have the cause fixed at that site; `fedjob resume JOB` retries a failed script at once. To go on "
                "without the site, suspend the job and remove the site or set spec.workflow.quorum.",
                promise="The job continues by itself when the site is back.",
            ),
            "RoundOverdue": Reason(
                "The server has not reported a completed round for longer than a round may take.",
                "See the server's log and status.sites.",
            ),
            "NotReported": Reason(
                "The server is ready but has not reported to the hub. It may be running rounds nevertheless.",
                "See the server's log, the hub's Service and NetworkPolicies, and --hub-url. `fedjob logs JOB` "
                "shows the rounds.",
            ),
            "DiskFull": Reason(
                "The server's volume is full. The server waits for free space and loses no data.",
                "Free space on the volume, or expand it: docs/guides/on-call/alerts.md, FedjobDiskFull.",
            ),
            "Finished": Reason("The job has ended."),
        },
    ),
    "Degraded": Condition(
        "The job lacks some of its sites; the message names each one, the reason and the remedy.",
        {
            "AllSites": Reason("No site is missing from the rounds."),
            "SiteAbsent": Reason(
                "A site is not running, has never connected, or misses rounds.",
                "Follow the message.",
                promise="The site then takes part again by itself.",
            ),
            "SiteFailed": Reason(
                "A site's script has used up its quick restarts, or a rule of spec.failurePolicy has ended it.",
                "See the site's message in status.sites.",
            ),
            "SiteRefused": Reason(
                "A site's policy refuses the job, or the site was revoked, deleted, closed to the job's namespace or "
                "uninstalled.",
                "The message says which. The site's administrator changes a policy; the hub's undoes a revocation.",
            ),
        },
    ),
    "VolumeReady": Condition(
        "The server's volume, with the job's state and model, is available. Set only once it has not been.",
        {
            "VolumeAvailable": Reason("A claim of the same name exists again."),
            "VolumeDeleting": Reason(
                "The server's PersistentVolumeClaim is being deleted. A running server continues, but no other pod "
                "can mount the volume, which goes with the last pod that refers to it.",
                "Do not delete the job's pods. While the server runs, `fedjob download JOB --checkpoint` saves the model "
                "of the last round. To keep the volume, see docs/guides/hub-admin/deletion.md.",
            ),
            "VolumeLost": Reason(
                "The server's PersistentVolumeClaim or its PersistentVolume no longer exists.",
                "Restore the claim from a backup (docs/guides/hub-admin/deletion.md), or submit the job again.",
            ),
        },
    ),
    "Tracking": Condition(
        "The trackers of spec.tracking receive the job's metrics. Set only for such jobs; it never holds up a job.",
        {
            "Pending": Reason("The sidecar has not reached its trackers yet, or is sending the last values."),
            "Sending": Reason("The trackers have accepted what the sidecar has sent."),
            "Delivered": Reason("The job has ended, and the trackers have every value."),
            "NoDestination": Reason(
                "A tracker does not mean exactly one destination that the job's namespace may use, or its experiment "
                "is outside that destination's folder.",
                f"Correct spec.tracking, or have tracking.destinations of the hub's chart changed. {_CATCH_UP}",
            ),
            "ConfigMissing": Reason(
                "The destination's Secret or CA bundle is missing from the job's namespace, or is unusable.",
                "Create or correct what the message names. A running sidecar finds it within two minutes.",
            ),
            "TrackerFailed": Reason(
                "A tracker is unreachable, or refuses the sidecar. The sidecar retries and catches up.",
                "If it lasts, check the tracker, and the destination's address, Secret and egress in the hub's chart.",
            ),
            "SidecarFailed": Reason(
                "The sidecar has crashed or is out of memory, or the server's image lacks it.",
                "See `fedjob logs`, and tracking.resources and serverImage of the hub's chart. " + _CATCH_UP,
            ),
            "SidecarRefused": Reason(
                "The server's pod could not start with the sidecar, so it runs without.",
                f"Change the quota or rule in the message, or tracking.resources of the hub's chart. {_RESTART}",
            ),
            "SidecarMissing": Reason("The job got a destination after its server had started.", _RESTART),
            "Incomplete": Reason("The job has ended, and a tracker may lack values.", _CATCH_UP),
            "NoEventFiles": Reason(
                "TensorBoard reads files, which a cluster has no place for.",
                "`fedjob track JOB -n NAMESPACE --tensorboard DIR` writes them on your machine, live or afterwards.",
            ),
        },
    ),
    "Complete": Condition(
        "The job has ended with a final model.",
        {
            "NotFinished": Reason("The job has not ended."),
            "RoundsCompleted": Reason("All rounds are complete."),
            "EarlyStopped": Reason("A condition of spec.workflow.stopWhen is met; the message names it."),
            "EvaluationIncomplete": Reason(
                "All rounds are complete and the model is available, but some sites did not evaluate it; the "
                "message names them and the reasons.",
                "See the logs of those sites. `fedjob report JOB -n NAMESPACE` shows the metrics of the others.",
            ),
            "Failed": Reason("The job has failed.", "See the condition Failed."),
        },
    ),
    "Failed": Condition(
        "The job has ended without a final model.",
        {
            "NotFinished": Reason("The job has not ended."),
            "Complete": Reason("The job is complete."),
            "StartDeadlineExceeded": Reason(
                "The job was not running within spec.startDeadlineSeconds; the message has the last state of "
                "the server and each site.",
                "Fix what the message names, then resume the job. If the start was only slow, raise "
                "spec.startDeadlineSeconds.",
            ),
            "DeadlineExceeded": Reason(
                "The job ran longer than spec.activeDeadlineSeconds, or its server made no progress.",
                "Raise the deadline or fix the cause that the message names, then resume the job.",
            ),
            "RestartBudgetExhausted": Reason(
                "The server has no restarts left, as it kept failing without completing a round.",
                _SEE_THE_LOG,
            ),
            "FailedByRule": Reason(
                "A rule of spec.failurePolicy failed the job; the message names it.",
                _SEE_THE_LOG,
            ),
            "RequiredSiteFailed": Reason(
                "A required site has failed or refused the job.",
                "Fix the site's problem that the message names, then resume the job. Or set required of the "
                "site to false.",
            ),
            "QuorumUnreachable": Reason(
                "Too few sites are left to reach the quorum; the message has the reason for each missing site.",
                "Fix the problems that the message names, then resume the job. Or lower spec.workflow.quorum.",
            ),
            "QuorumNotMet": Reason(
                "A round lacks a result that it needs, by default that of any site. The message has the reason for each.",
                "Fix the problems that the message names, then resume the job. To go on without a site, remove it or "
                "set spec.workflow.quorum. For slower sites, raise spec.workflow.roundTimeoutSeconds.",
            ),
            "NoInitialModel": Reason(
                "No site offered an initial model.",
                "Call fedjob.init(model.state_dict()), or set spec.model.initial.",
            ),
            "InitialModelInvalid": Reason(
                "The initial model on the server's volume is missing or damaged. No site has trained.",
                "Upload the file again with `fedjob upload JOB FILE -n NAMESPACE`, then resume the job. With "
                "spec.model.initial.fromJob, submit a new job.",
            ),
            "WorkflowFailed": Reason(
                "The job's own workflow (spec.workflow.file) or its options are invalid, or it raised an exception.",
                "Correct the line or the option that the message names, and submit the job again with --resume.",
            ),
            "ColumnsDiffer": Reason(
                "The sites of a BoostedTrees job have different columns, or those of a Regression job different terms.",
                "Give every site the same columns, knots and levels, then resume the job.",
            ),
            "OneClass": Reason(
                "All training rows of a BoostedTrees job have the same label.",
                "Check how the script maps the labels to 0 and 1, then submit the job again.",
            ),
            "NoScores": Reason(
                "A job of 0 rounds has no scores from a site that it needs, or none at all; the message says why.",
                "See the logs of the sites, let the script score the model that it receives, then resume the job.",
            ),
            "NoSplit": Reason(
                "No tree of a BoostedTrees job has a split, so the model would predict a constant.",
                "Check the features and labels, or lower minChildWeight or minSplitLoss, then resume the job.",
            ),
            "DataChanged": Reason(
                "The rows of a site changed during a Regression job, or during a BoostedTrees job repeatedly or under "
                "secure aggregation.",
                "Give the script the same rows in every process (seed its split), then submit the job again.",
            ),
            "Collinearity": Reason(
                "A term of a Regression job is constant, or a linear combination of others; the message names them.",
                "Drop one of these predictors, or a category that no row has, then submit the job again.",
            ),
            "Separation": Reason(
                "Some terms of a Regression job predict the outcome perfectly, so their estimates are infinite.",
                "Drop a predictor that the message names, or merge its categories, then submit the job again.",
            ),
            "TooFewRows": Reason(
                "A regression could disclose a few rows, or with pooled thresholds fewer than three sites have rows.",
                "Merge rare categories, use fewer terms or add sites, then submit the job again.",
            ),
            "NotConverged": Reason(
                "A Regression job has not converged within its iterations.",
                "Raise spec.workflow.options.maxIterations, or correct extreme values, then submit the job again.",
            ),
            **{reason: Reason(kind.meaning, _MEND_DEFECT) for reason, kind in defects.KINDS.items()},
            "UnsupportedVersion": Reason(
                "The fedjob in a training image is too old for the job; the message has the version that it needs.",
                "Rebuild the image with the hub's release, then resume the job. Resubmit a regression or statistics.",
            ),
            "ChangeRefused": Reason(
                "The job was changed in a way that its state does not allow; the message names the field.",
                "Undo that change, then resume the job.",
            ),
            "StateLost": Reason(
                "The server's volume was deleted, emptied or replaced; the message says how many rounds it had.",
                "Submit the job again. It then trains from the start.",
            ),
            "StateDamaged": Reason(
                "A file of the server's state is corrupt.", "Submit the job again, on a healthy volume."
            ),
            "ServerFailed": Reason(
                "The server failed with an internal error, or hangs.", "See the message and the server's log."
            ),
        },
    ),
    "Suspended": Condition(
        "spec.suspend is true, and the job has no pods.",
        {
            "Suspended": Reason("The job is paused and keeps its checkpoint.", "Set spec.suspend to false."),
            "Suspending": Reason("The open round is completed first."),
            "NotSuspended": Reason("spec.suspend is false."),
        },
    ),
    "Ready": Condition(
        "The job is in the state that its spec requests: training, paused or complete. Derived from the "
        "conditions above.",
        {
            "Training": Reason("The job completes rounds; the message names any site that does not take part."),
            "Suspended": Reason("The job is paused, as spec.suspend requests.", "Set spec.suspend to false."),
            "Complete": Reason("The job has ended with a final model."),
            "Failed": Reason("The job has failed.", "See the condition Failed."),
            "NotAccepted": Reason("The job is not accepted.", "See the message and the condition Accepted."),
            "NotAdmitted": Reason("The job may not have pods yet.", "See the message and the condition Admitted."),
            "Starting": Reason(
                "The server or the sites are starting.", "See the message and the condition that it names."
            ),
            "NotProgressing": Reason("The job completes no rounds.", "See the message and the condition Progressing."),
        },
    ),
    "Stalled": Condition(
        "The job cannot continue without intervention. Derived from the conditions above.",
        {
            "NotStalled": Reason("The job is progressing, or waiting for something that can still happen."),
            "Failed": Reason("The job has failed.", "See the condition Failed."),
            "NotAccepted": Reason(
                "The job is not accepted as written.", "Edit it: see the message and the condition Accepted."
            ),
        },
    ),
}

STOPPING: Final = "Stopping"
QUERYING: Final = "Querying"
DATABASE_UNAVAILABLE: Final = "DatabaseUnavailable"
BACKS_OFF: Final = "RestartBudgetExhausted"
CUT_OFF: Final = "ScriptCutOff"
CUT_OFF_MESSAGE: Final = "the script was stopped a minute after the job completed, so its outputs may be incomplete"

SITE_JOB_CONDITIONS: Final[Mapping[str, Condition]] = {
    "Accepted": Condition(
        "The site's policy allows the job.",
        {
            "Accepted": Reason("A rule of the policy allows the job."),
            "NoPolicy": Reason(
                "The site has no SitePolicy, so nothing may run.",
                "Create a SitePolicy named default in the site's namespace.",
            ),
            "Refused": Reason(
                "The policy refuses the job; the message lists all reasons.",
                "Change the policy, or ask for a different job.",
            ),
            "NotAssigned": Reason(
                "No FederatedJob assigns this site here, so no certificate is issued in its name.",
                "If the hub did not create this SiteJob, or its job no longer exists, delete it.",
            ),
            "NeedsApproval": Reason(
                "The policy requires a person's approval.",
                "Have an administrator of the site run `fedjob approve JOB` there, or `fedjob-site approve JOB` on its "
                "machine. If the site has withdrawn, suspend the job, remove the site, and submit it with --resume.",
            ),
            "Denied": Reason(
                "An administrator of the site denied the job.",
                "To lift the denial, they can run `fedjob approve JOB` at the site, or `fedjob-site approve JOB` on its "
                "machine. To continue without the site, suspend the job, remove the site, and submit it with --resume.",
            ),
            "SiteSuspended": Reason(
                "The site is suspended.",
                "Set spec.suspend of its SitePolicy to false, or run `fedjob-site resume` on its machine.",
            ),
            "DataNotFound": Reason(
                "The policy has no data of the job's name and version.",
                "Add them to spec.data of the SitePolicy, or change spec.sites of the job.",
            ),
            "LedgerNotReady": Reason(
                "The job's data has a privacy budget, and the site cannot tell or record what is spent.",
                "Have an administrator of the site look at the condition LedgerReady of its SitePolicy.",
            ),
        },
    ),
    "Running": Condition(
        "The site's script is running.",
        {
            "Running": Reason("The script is running."),
            CUT_OFF: Reason(
                "The script was stopped, because it was still running a minute after the job had completed.",
                "Shorten the code after the training loop, or submit the job with cleanPodPolicy: None.",
            ),
            "BatchJobs": Reason("The site runs each task as a batch job. The message has its time in the queue."),
            "NotStarted": Reason("The script has no pod yet."),
            STOPPING: Reason("The site no longer accepts the job, and waits for the script's pods to end."),
            "Pending": Reason("The script's pod is starting."),
            "FetchingBase": Reason("The site downloads the job's base model, or verifies the one that it has."),
            "NoRoomForBase": Reason(
                "The base model does not fit in the site's quota or on its volume at present.",
                "Wait for the site's other jobs, or ask its administrator for more room.",
                promise="The site retries at least every five minutes.",
            ),
            QUERYING: Reason("The site runs the job's query on its database, or verifies the result that it has."),
            DATABASE_UNAVAILABLE: Reason(
                "The site cannot reach its database, cannot log in, or does not trust the account's rights.",
                "Wait, or ask the site's administrator to read the log of the query's pod.",
                promise="The site retries at least every five minutes.",
            ),
            "GpuUnusable": Reason(
                "The script has stopped before it trained, because it cannot use the GPU that it was given.",
                "Follow the message, or the end of the script's log at the site.",
                promise="The site retries automatically.",
            ),
            **_PODS,
            BACKS_OFF: Reason(
                "The script keeps failing, and has used up its quick restarts. It has no pod until its next retry.",
                _SEE_THE_LOG,
                promise="The site retries after 1 to 15 minutes, or at once after `fedjob resume JOB`.",
            ),
            "Suspended": Reason(
                "The hub suspends the script: the job is paused, has ended or waits for other sites, or its server is "
                "not ready."
            ),
            "Forbidden": Reason(
                "The API server rejects an object of the script, because of an admission rule or the operator's Role.",
                "See the message from the API server.",
            ),
            "HubUnreachable": Reason(
                "The site cannot get its certificate for the job, because it is not connected to its hub.",
                "See the condition Connected of the site's SitePolicy. Running scripts are not affected.",
            ),
            "KmsUnavailable": _KMS_UNAVAILABLE,
            "Finished": Reason("The script has ended."),
        },
    ),
    "Finished": Condition(
        "The script has ended and will not run again.",
        {
            "NotFinished": Reason("The script has not ended."),
            "Succeeded": Reason("The script ended with exit code 0."),
            "RestartBudgetExhausted": Reason(
                "The script failed and has no restarts left, at a site whose release does not retry it.",
                _SEE_THE_LOG,
            ),
            "ImageUnsupported": Reason(
                "The fedjob in the training image is too old for the site, or lacks a setting that the job needs.",
                "Set spec.trainer.image to an image with a current fedjob, then `fedjob submit job.yaml --resume`.",
            ),
            "BaseUnavailable": Reason(
                "The script has not started, because the site cannot provide the job's base model or inputs.",
                "Correct what the message names, then resume the job.",
            ),
            "QueryFailed": Reason(
                "The script has not started, because the site has no result of the job's query.",
                "Correct the query, then `fedjob submit job.yaml --resume`. The database's own message stays at the site.",
            ),
            "SiteFailedByRule": Reason(
                "A rule of the job's failurePolicy removed the site from the job; the message names it.",
                _SEE_THE_LOG,
            ),
            "JobFailedByRule": Reason(
                "A rule of the job's failurePolicy failed the whole job; the message names it.",
                _SEE_THE_LOG,
            ),
        },
    ),
    "Ready": Condition(
        "The script is running or has succeeded. Derived from the conditions above.",
        {
            "Running": Reason("The script is running."),
            "Finished": Reason("The script has succeeded."),
            "Failed": Reason("The script has failed.", "See the condition Finished."),
            "NotAccepted": Reason(
                "The site's policy does not allow the job.", "See the message and the condition Accepted."
            ),
            "Starting": Reason("The script is not running yet.", "See the message and the condition Running."),
        },
    ),
    "Stalled": Condition(
        "The site's part of the job cannot continue without intervention. Derived from the conditions above.",
        {
            "NotStalled": Reason("The script is progressing, or waiting for something that can still happen."),
            "Failed": Reason("The script has failed.", "See the condition Finished."),
            "NotAccepted": Reason("The site refuses the job.", "See the message and the condition Accepted."),
        },
    ),
}

# Reasons that the hub adds in status.sites and in Degraded to those of the site's SiteJob.
SITE_REASONS: Final[Mapping[str, Reason]] = {
    "SiteForbidden": Reason(
        "The operator has no access to the site's namespace.",
        "Install fedjob-site in that namespace with rbac.grant.",
    ),
    "RoundsMissed": Reason(
        "The site's script is running, but rounds complete without its result; the message has the server's reason.",
        "See `fedjob logs JOB --site SITE`. A script without a connection cannot reach port 8443 of the job's "
        "server; for one that is too slow, raise spec.workflow.roundTimeoutSeconds.",
    ),
    "SiteNotApproved": Reason(
        "The hub's administrator has revoked the site. The job's server refuses it.",
        "The hub's administrator can admit it again: `fedjob site approve SITE`.",
    ),
    "SiteNotFound": Reason(
        "The site's FederatedSite was deleted. The job's server refuses the site.",
        "The hub's administrator can register the site again.",
    ),
    "SiteNotAllowed": Reason(
        "The site was closed to the job's namespace. The job's server refuses it.",
        "The hub's administrator can add the namespace to spec.allowedNamespaces of the FederatedSite.",
    ),
    "SiteUninstalled": _UNINSTALLED,
    "UnsupportedVersion": _UNSUPPORTED_SITE,
    "PolicyDeleted": Reason(
        "The site's SitePolicy was deleted during the job, as by `helm uninstall`. The job's server refuses the site.",
        "The site's administrator can install fedjob-site again.",
    ),
    "JobEnded": Reason("The job ended before the site's script did."),
}

SITE_CONDITIONS: Final[Mapping[str, Condition]] = {
    "Reachable": Condition(
        "The operator has access to the site's namespace. Set only once access has been denied.",
        {
            "Reachable": Reason("The operator has access to the namespace."),
            "Forbidden": Reason(
                "The operator has no access to the namespace. No job starts there, and running pods are not managed.",
                "Install fedjob-site in that namespace with rbac.grant; the message is from the API server. "
                "Access is retried once a minute.",
            ),
        },
    ),
    "Enrolled": Condition(
        "A site in another cluster has a valid certificate of this hub.",
        {
            "Enrolled": Reason("The site has a valid certificate."),
            "NotInvited": Reason("The site has no join code.", "Create one: `fedjob site invite NAME`."),
            "Invited": Reason("The site has not used its join code yet."),
            "CodeExpired": Reason(
                "The join code has expired before the site used it.", "Create another: `fedjob site invite NAME`."
            ),
            "NeedsApproval": Reason(
                "The site has used its join code and waits for approval.",
                "Ask its administrator for the key that the site shows, and compare: `fedjob site approve NAME KEY`. If "
                "they differ, the code was stolen: create another.",
            ),
            "NotApproved": Reason(
                "The approval of the site was revoked.", "To connect it again: `fedjob site approve NAME KEY`."
            ),
            "CertificateExpired": Reason(
                "The site was away for longer than its certificate lasts. It can still return by itself for 30 days.",
                "If it does not, see the condition Connected of its SitePolicy.",
            ),
            "IdentityForked": Reason(
                "Two installations use the identity of the site, for example after a copy of its Secret. Both are "
                "rejected.",
                "Find out who has copied it, uninstall one of them, and invite the site again.",
            ),
        },
    ),
    "Connected": Condition(
        "A site in another cluster is connected. Running jobs do not depend on it.",
        {
            "Connected": Reason("The site is connected."),
            "SiteUninstalled": _UNINSTALLED,
            "UnsupportedVersion": _UNSUPPORTED_SITE,
            "SupersededConnection": Reason(
                "Two installations with the site's identity keep displacing each other.",
                "Have the site stop one of them, such as the copy of a machine's home directory.",
            ),
            "Disconnected": Reason(
                "The site does not connect.",
                "See the condition Connected of the site's SitePolicy, which has the cause.",
            ),
        },
    ),
}

POLICY_CONDITIONS: Final[Mapping[str, Condition]] = {
    "ChecksValid": Condition(
        "The expressions in rules[].checks are valid. Absent if the policy has none.",
        {
            "Valid": Reason("Every expression has a valid syntax and known names."),
            "InvalidCheck": Reason(
                "An expression is invalid. Jobs that its rule would otherwise match are refused.",
                "Correct the expression that the message names; `fedjob policy check` tries it without a cluster.",
            ),
        },
    ),
    "WebhookReady": Condition(
        "Approvers can be told about waiting jobs. Absent without spec.webhook.",
        {
            "Configured": Reason("The Secret has a valid URL, to which nothing has been sent yet."),
            "Delivered": Reason("The webhook has accepted the latest message."),
            "InvalidWebhook": Reason(
                "The Secret is missing or has no https URL, or the hub does not allow its host.",
                "Correct what the message names; the operator reads the Secret every 30 seconds.",
            ),
            "DeliveryFailed": Reason(
                "The latest message has failed. It is retried while its jobs wait.",
                "Correct what the message names, and list the waiting jobs with `fedjob approvals`.",
            ),
        },
    ),
    "SettingsEffective": Condition(
        "Every setting of the policy has an effect. Present only if one has none.",
        {
            "NoEffect": Reason(
                "A setting restricts no job, such as a budget that no data names, or a rule that never applies.",
                "Correct or remove the setting that the message names.",
            ),
        },
    ),
    "Audited": Condition(
        "The operator stores the site's audit log.",
        {
            "Audited": Reason("The clients' logs are on a claim of the site."),
            "ClientsInPodLogs": Reason(
                "The policy names no claim, so the clients' entries are only in the logs of their pods.",
                "To keep them, set spec.storage or spec.audit.claim.",
            ),
            "AuditNotArchived": Reason(
                "The operator cannot move old entries of its log to the archive, so the log grows.",
                "See the message, and `kubectl describe job fj-audit-archive`.",
            ),
            "AuditNearlyFull": Reason(
                "The operator's log has reached 80 % of its limit.",
                "See the message for why archiving fails.",
            ),
            "AuditFull": Reason(
                "The operator's log has reached its limit, and no script starts.",
                "See the message for why archiving fails.",
            ),
            "AuditNotStored": Reason(
                "The API server rejects a ConfigMap of the log, or has failed to store it for 10 s.",
                "See the message. Upgrade the hub's admission policies, or raise the quota of ConfigMaps.",
            ),
        },
    ),
    "Connected": Condition(
        "The site is connected to its hub in another cluster. Running jobs do not depend on it.",
        {
            "Connected": Reason("The site is connected."),
            "Connecting": Reason("The site's operator has just started."),
            "NoJoinCode": Reason(
                "The site has no valid join code.",
                "Ask the hub's administrator for one, and set joinCode of the chart.",
            ),
            "NeedsApproval": Reason(
                "The hub has not approved the site yet.", "Tell the hub's administrator the key in the message."
            ),
            "InvalidCode": Reason(
                "The hub does not know the join code, or has replaced it.", "Ask the hub's administrator for another."
            ),
            "CodeExpired": Reason("The join code has expired.", "Ask the hub's administrator for another."),
            "CodeUsed": Reason(
                "Another installation has used the join code before.",
                "If it was not yours, the code was stolen: tell the hub's administrator, and ask for another.",
            ),
            "NotApproved": Reason("The hub has revoked the site's approval.", "Ask the hub's administrator."),
            "SiteNotFound": Reason("The hub has deleted the site.", "Ask the hub's administrator for a join code."),
            "Superseded": Reason("The hub has issued a newer certificate to the site, which requests its next one."),
            "SupersededConnection": Reason(
                "Another process with the site's identity has connected.",
                "If this recurs, stop the other installation, such as a copy of the machine's home directory.",
            ),
            "CertificateExpired": Reason(
                "The site was away for more than 30 days after its certificate expired.",
                "Ask the hub's administrator for a join code.",
            ),
            "ClusterMismatch": Reason(
                "The site's identity belongs to another namespace or cluster, from which it was copied.",
                "If the site has moved, ask the hub's administrator for a join code.",
            ),
            "IdentityForked": Reason(
                "Two installations use the identity of the site, and the hub rejects both.",
                "Uninstall one of them, and ask the hub's administrator for a join code.",
            ),
            "HubUnreachable": Reason(
                "No connection to the hub; the message has the cause.",
                "Check that the firewall allows outgoing connections to the address in the message.",
            ),
            "KmsUnavailable": _KMS_UNAVAILABLE,
            "HubNotVerified": Reason(
                "The certificate at the hub's address is not the hub's.", "Check the address and the proxy."
            ),
            "TlsIntercepted": Reason(
                "A proxy or firewall intercepts TLS connections and replaces the hub's certificate by its own.",
                "Exempt the address in the message from TLS inspection. If the hub has replaced its CA, ask for a "
                "new join code.",
            ),
            "ClockSkew": Reason("The clocks of the site and the hub differ too much.", "Correct the clock."),
            "ProxyRefused": Reason(
                "The HTTP proxy refuses the connection.", "Check proxy.url of the chart, and what the proxy allows."
            ),
            "UnsupportedVersion": Reason(
                "The release of the site or of the hub is too old for the other. The site keeps its jobs.",
                "Upgrade the one that the message names. The site then reconnects by itself.",
            ),
            "NotAHub": Reason("Something else than a fedjob hub responds at the address.", "Check the address."),
            "ApiFailed": Reason("The site's API server rejects a request of its operator.", "See the message."),
        },
    ),
    "LedgerReady": Condition(
        "The ledger of the privacy budgets is intact. Otherwise no job runs on data with a budget. Absent without budgets.",
        {
            "Intact": Reason("The ledger has all its entries."),
            "LedgerLost": Reason(
                "The ConfigMap fj-ledger is missing, or lacks its last entries.",
                "Restore it from a backup, or accept the loss as the message says.",
            ),
            "LedgerDamaged": Reason("The ConfigMap fj-ledger was emptied or changed.", "Restore it from a backup."),
            "LedgerFull": Reason(
                "The ledger has reached its limit. Jobs that have been charged still run.",
                "Archive it, lower each budget by what it has spent, and start a new one.",
            ),
            "LedgerNotStored": Reason(
                "The API server rejects a ConfigMap of the ledger.",
                "See the message. Upgrade the hub's admission policies, or raise the quota of ConfigMaps.",
            ),
        },
    ),
    "SiteKeyReady": Condition(
        "The site has a key that other sites can pin. Without one, jobs still run, but sites with pins refuse this one.",
        {
            "KeptBySite": Reason("The site's own operator keeps the key."),
            "KeptByHub": Reason("The site is in the hub's cluster, so pins do not protect it from the hub."),
            "SiteKeyInvalid": Reason(
                "The Secret fedjob-site-key is damaged.",
                "Restore it from a backup, or delete it and have the other sites pin the new key.",
            ),
            "SiteKeyRefused": Reason(
                "The API server does not let the operator write the Secret fedjob-site-key.",
                "See the message from the API server. After an upgrade, apply the admission policies of the hub's chart.",
            ),
        },
    ),
}

DERIVED: Final = frozenset({"Suspended", "Ready", "Stalled"})
"""Conditions that only summarize others, for tools such as Flux, Argo CD and `kubectl wait`."""
FAILURES: Final = frozenset(JOB_CONDITIONS["Failed"].reasons) - {"NotFinished", "Complete"}
SUCCESSES: Final = frozenset(JOB_CONDITIONS["Complete"].reasons) - {"NotFinished", "Failed"}


def remedy(kind: str, reason: str, *, ended: bool = False) -> str:
    """Return what to do about a reason of a condition of any resource; "" if nothing, or if the reason is unknown.

    ended: whether the job has ended.
    """
    for table in (JOB_CONDITIONS, SITE_JOB_CONDITIONS, SITE_CONDITIONS, POLICY_CONDITIONS):
        if kind in table and reason in table[kind].reasons:
            return table[kind].reasons[reason].remedy(ended=ended)
    return ""


def site_remedy(reason: str, *, ended: bool = False) -> str:
    """Return what to do about a reason in status.sites; "" if nothing, or if the reason is from a newer version.

    ended: whether the job has ended.
    """
    for table in (SITE_REASONS, *(condition.reasons for condition in SITE_JOB_CONDITIONS.values())):
        if reason in table and table[reason].action:
            return table[reason].remedy(ended=ended)
    return ""


def tables() -> str:
    """Return the conditions and reasons as Markdown, for docs/reference/conditions.md."""
    parts = []
    for title, conditions in (
        ("FederatedJob", JOB_CONDITIONS),
        ("SiteJob", SITE_JOB_CONDITIONS),
        ("FederatedSite", SITE_CONDITIONS),
        ("SitePolicy", POLICY_CONDITIONS),
    ):
        parts.append(f"### {title}\n")
        parts += [_table(kind, found) for kind, found in conditions.items()]
        if conditions is JOB_CONDITIONS:
            meaning = "The reason of each site is that of its SiteJob or one of these."
            parts.append(_table("status.sites", Condition(meaning, SITE_REASONS)))
    return "\n".join(parts)


def _table(title: str, found: Condition) -> str:
    rows = (f"| `{name}` | {reason.meaning} | {reason.remedy()} |" for name, reason in found.reasons.items())
    return "\n".join((f"**{title}**: {found.meaning}\n", "| Reason | Meaning | What to do |\n|---|---|---|", *rows, ""))
