"""Status of a FederatedJob. The job's server reports its progress; the operator writes all other fields."""

from typing import Annotated, Literal

from pydantic import Field

from fedjob.api.v1alpha1.conditions import Status
from fedjob.api.v1alpha1.fields import (
    Count,
    DnsLabel,
    JobName,
    MetricName,
    Note,
    Part,
    Sentence,
    Sha256Hex,
    Timestamp,
    Uid,
    Word,
)
from fedjob.api.v1alpha1.inputs import MOST_INPUTS, InputState

ClaimName = Annotated[str, Field(max_length=253, title="text")]
Amount = Annotated[str, Field(max_length=32, pattern=r"^[0-9]+(\.[0-9]+)?(e[-+][0-9]+)?$", title="a number in quotes")]


class ServerCondition(Part):
    """A problem that the job's server reports while it lasts."""

    type: Word = Field(description="Type of the problem, such as DiskFull.")
    reason: Word | None = Field(default=None, description="Reason, as one CamelCase word.")
    message: Note | None = Field(default=None, description="Human-readable details.")


class JobWarning(Part):
    """A problem that did not fail the job."""

    reason: Word = Field(description="Reason, as one CamelCase word.")
    message: Note | None = Field(default=None, description="Human-readable details.")
    sites: tuple[DnsLabel, ...] | None = Field(
        default=None, strict=False, max_length=8, description="The first sites that the warning is about."
    )
    site_count: Count | None = Field(default=None, description="Number of sites that the warning is about.")


class SiteEpsilon(Part):
    """What a site has spent of the job's ε."""

    site: DnsLabel = Field(description="Name of the site.")
    epsilon: Amount = Field(description="Upper bound on its ε as of the server's last report, with the open round.")


class JobPrivacy(Part):
    """Differential privacy and secure aggregation of the job."""

    unit: Word | None = Field(default=None, description="Unit of differential privacy: Record or Site.")
    epsilon: Amount | None = Field(default=None, description="The job's ε, which no site exceeds.")
    delta: Amount | None = Field(default=None, description="δ of each ε here.")
    unverified: bool | None = Field(
        default=None, description="True if sites may have trained without the probes that check what ε assumes."
    )
    spent: tuple[SiteEpsilon, ...] | None = Field(
        default=None, strict=False, max_length=256, description="What each site has spent."
    )
    outside: tuple[Note, ...] | None = Field(
        default=None,
        strict=False,
        max_length=8,
        description="What the job reveals outside ε. Without differential privacy: what secure "
        "aggregation leaves unmasked, besides metrics.",
    )
    colluding_sites: Count | None = Field(
        default=None,
        description="Number of colluding sites that secure aggregation tolerates. Absent unless every round was masked.",
    )


class MetricBasis(Part):
    """What a metric rests on."""

    combination: Word | None = Field(
        default=None,
        description="Pooled: of the sites' rows together. Mean: weighted mean of the sites' values. Site: of one site.",
    )
    sites: Count | None = Field(default=None, description="Number of sites behind the value.")
    rows: Count | None = Field(default=None, description="Number of rows behind the value, if it is known.")
    model: Word | None = Field(
        default=None,
        description="Final, Best, Initial, or Global before the round. OwnFinal, Own: likewise, but each site has its "
        "own model. Received, Updated: each site's model before or after its training. Estimated: each site's "
        "estimate of the global model, with overlap. Unverified: scripts may not have loaded the job's model.",
    )
    kept: Word | None = Field(
        default=None,
        description="What the sites add to that model, which its file lacks. Tensors: those that the job does not "
        "exchange. PersonalModel: of Ditto. ScriptState: tensors that the script keeps, and may use for its scores.",
    )
    round: Count | None = Field(default=None, description="Number of the round, from 0. Unset after the last round.")


class Metric(Part):
    """A metric of the job's model."""

    name: MetricName = Field(description="Name of the metric.")
    value: str | None = Field(
        default=None,
        max_length=64,
        title="a number in quotes",
        description="Newest value; once the job is complete, that of its final model.",
    )
    sites: Count | None = Field(default=None, description="Number of sites behind it, if it is not of all sites.")
    basis: MetricBasis | None = Field(default=None, description="What it rests on. Unset if that is unknown.")


class ExternalResult(Part):
    """The first metrics of a model at a site that only evaluates."""

    site: DnsLabel | None = Field(default=None, description="Name of the site. Unset for several sites together.")
    model: Word = Field(description="Final or Best.")
    examples: Count | None = Field(default=None, description="Number of evaluated examples, if it is known.")
    may_have_trained: bool | None = Field(
        default=None, description="True if the script changed the weights, so that it may have scored another model."
    )
    reason: Word | None = Field(default=None, description="Why there are no metrics, as one CamelCase word.")
    metrics: tuple[Metric, ...] | None = Field(
        default=None, strict=False, max_length=4, description="The first metrics; the report has all."
    )


class Progress(Part):
    """Progress of the job, as reported by its server."""

    state: Word | None = Field(
        default=None, description="State of the server: Starting, Running, Complete, Failed or Interrupted."
    )
    reason: Word | None = Field(default=None, description="Reason, as one CamelCase word.")
    message: Note | None = Field(default=None, description="Human-readable details.")
    attempt: Count | None = Field(default=None, description="Attempt that the report is from.")
    current_round: Count | None = Field(default=None, description="Number of the current round, from 0.")
    completed_rounds: Count | None = Field(default=None, description="Number of completed rounds.")
    total_rounds: Count | None = Field(default=None, description="Number of rounds of the job.")
    percent: int | None = Field(default=None, ge=0, le=100, description="Percentage of rounds completed.")
    last_round_time: Timestamp | None = Field(
        default=None, description="Time at which the last completed round was first reported."
    )
    last_activity_time: Timestamp | None = Field(
        default=None,
        description="Time at which the report last changed. It is renewed every five minutes while a site works, or "
        "the job waits.",
    )
    last_round_seconds: str | None = Field(
        default=None,
        max_length=32,
        pattern=r"^[0-9]+(\.[0-9]+)?$",
        title="a decimal number in quotes",
        description="Duration of the last completed round, in seconds.",
    )
    eta_seconds: Count | None = Field(
        default=None, description="Estimated number of seconds until the last round ends."
    )
    leader: DnsLabel | None = Field(default=None, description="Site that aggregated the last completed round, if any.")
    term: Count | None = Field(default=None, description="Number of leaders that failed in that round before it.")
    order: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        max_length=256,
        description="Sites of the last completed round, if they trained one after the other.",
    )
    bytes_in: Count | None = Field(default=None, description="Bytes of models uploaded by the sites.")
    bytes_out: Count | None = Field(default=None, description="Bytes of models downloaded by the sites.")
    conditions: tuple[ServerCondition, ...] | None = Field(
        default=None, strict=False, max_length=8, description="Problems that currently affect the server."
    )
    warnings: tuple[JobWarning, ...] | None = Field(
        default=None, strict=False, max_length=32, description="Warnings of the server and the sites, oldest first."
    )
    tracking: ServerCondition | None = Field(
        default=None, description="What the sidecar of spec.tracking last said; see the condition Tracking."
    )
    privacy: JobPrivacy | None = Field(default=None, description="Differential privacy and secure aggregation, if any.")
    external: tuple[ExternalResult, ...] | None = Field(
        default=None, strict=False, max_length=16, description="The first results of the external validation."
    )


class FinalModel(Part):
    """The final model, on the server's volume."""

    digest: str | None = Field(
        default=None,
        max_length=64,
        pattern=r"^[0-9a-f]{64}$",
        title="64 hexadecimal digits",
        description="Digest of the model, as printed by `fedjob digest FILE`.",
    )
    size: Count | None = Field(default=None, description="Size of the model in bytes.")


class InitialModelState(Part):
    """The model of spec.model.initial.path or fromJob."""

    digest: Sha256Hex | None = Field(default=None, description="Digest of the model, once it is known.")
    job: JobName | None = Field(default=None, description="Job that the model is copied from.")
    job_uid: Uid | None = Field(default=None, description="UID of that job when it was first seen.")
    claim_uid: Uid | None = Field(
        default=None, description="UID of the PersistentVolumeClaim that has the model. Unset until it has arrived."
    )


class Outage(Part):
    """A wait for sites that the open round needs."""

    sites: tuple[DnsLabel, ...] = Field(strict=False, max_length=256, description="Names of the sites.")
    start_time: Timestamp = Field(description="Time from which no other site had work left.")


class AdoptedSite(Part):
    """A site of the earlier job, under differential privacy."""

    name: DnsLabel = Field(description="Name of the site.")
    earlier_rounds: Count = Field(description="Number of rounds that were complete when the site joined the job.")


class Adoption(Part):
    """The volume of an earlier job that this job has taken over."""

    claim: ClaimName = Field(description="Name of the PersistentVolumeClaim.")
    job_uid: Uid = Field(description="UID of the earlier job. Labels, certificates and sites know this job by it.")
    adopted_by: Uid = Field(description="metadata.uid of this job. A copy of the status in another job has no effect.")
    time: Timestamp = Field(
        description="Time of the adoption. spec.ttlSecondsAfterFinished counts from then at the earliest."
    )
    sites: tuple[AdoptedSite, ...] | None = Field(
        default=None, strict=False, max_length=256, description="Sites of the earlier job, under differential privacy."
    )


class SiteState(Part):
    """State of one site in the job."""

    name: DnsLabel = Field(description="Name of the site.")
    namespace: DnsLabel | None = Field(
        default=None, description="Namespace of the site's SiteJob and pods, unless they are in another cluster."
    )
    remote: bool | None = Field(default=None, description="Whether the site is in another cluster.")
    state: Word | None = Field(default=None, description="Summary of the state of the site's pods, for display.")
    reason: Word | None = Field(default=None, description="Reason for the state, from a closed list.")
    message: Note | None = Field(default=None, description="Human-readable details.")
    restarts: Count | None = Field(default=None, description="Number of restarts of the site's script.")
    forgiven: Count | None = Field(
        default=None, description="Number of restarts that no longer count, because rounds have completed since."
    )
    restart_round: Count | None = Field(
        default=None, description="Number of completed rounds at the last restart of the site."
    )
    training: Word | None = Field(
        default=None, description="State of the site in the current round, as reported by the server."
    )
    training_message: Note | None = Field(default=None, description="Human-readable details of this state.")
    training_reason: Word | None = Field(default=None, description="Reason at the root of trainingMessage, if any.")
    examples: Count | None = Field(default=None, description="Number of examples behind the site's last update.")
    asked: Count | None = Field(default=None, description="Number of completed rounds in which the site had a task.")
    answered: Count | None = Field(
        default=None, description="Number of completed rounds that include the site's result."
    )
    missed: Count | None = Field(
        default=None, description="Number of completed rounds missed since the site's last result."
    )
    missed_message: Note | None = Field(
        default=None, description="Why the last missed round has no result of the site."
    )
    missed_reason: Word | None = Field(default=None, description="Reason at the root of missedMessage.")
    absent_since: Timestamp | None = Field(
        default=None,
        description="Time at which the job began to run rounds without the site. Unset while the site takes part.",
    )
    starting_since: Timestamp | None = Field(
        default=None,
        description="Time since which the job has waited for the site's script to start and send a result.",
    )
    stage_since: Timestamp | None = Field(
        default=None, description="Time at which that start reached its present stage, such as the wait for a node."
    )
    fails_to_start: bool | None = Field(
        default=None,
        description="True if the site's GPU has not worked since then, or six hours have passed. The job then no longer "
        "keeps its other sites for it.",
    )
    longest_stage_seconds: Count | None = Field(
        default=None, description="Longest time that the site has needed for a node, an image or the base model."
    )
    script_log: Word | None = Field(
        default=None,
        description="Sent: the server has a log of the site's script. Stopped: it has one, but the site sends no more. "
        "Unset: it has none.",
    )
    bytes_sent: Count | None = Field(default=None, description="Bytes sent by the site to the server.")
    bytes_direct: Count | None = Field(default=None, description="Bytes sent by the site directly to other sites.")
    bytes_relayed: Count | None = Field(
        default=None, description="Bytes sent by the site to other sites through the server."
    )
    share: Amount | None = Field(
        default=None, description="The site's part of the weights of all completed rounds, from 0 to 1."
    )
    rounds_led: Count | None = Field(default=None, description="Number of completed rounds that the site aggregated.")
    staleness: Count | None = Field(
        default=None, description="Number of models that were made while the site trained its last update."
    )
    drift: Amount | None = Field(
        default=None, description="Euclidean distance of the site's last update from the model that it started from."
    )
    withdrawn: bool | None = Field(
        default=None, description="True if the site has withdrawn its approval of the study. The message says why."
    )
    keeps_state: bool | None = Field(
        default=None, description="True if the site has reported that the script's state outlives its pod."
    )
    cpu_seconds: Count | None = Field(
        default=None, description="CPUs reserved by the site's pods, multiplied by seconds, over all finished runs."
    )
    gpu_seconds: Count | None = Field(
        default=None,
        description="GPUs, or fractions of one, held by the site's pods, multiplied by seconds, over all "
        "finished runs.",
    )


class SiteSummary(Part):
    """Number of sites by state."""

    total: Count | None = Field(default=None, description="Number of sites of the job.")
    running: Count | None = Field(default=None, description="Number of sites whose script is running or has succeeded.")
    out: Count | None = Field(default=None, description="Number of sites that no longer take part.")
    text: str | None = Field(
        default=None,
        max_length=16,
        title="text",
        description="Running and total number of sites, such as 2/3, for kubectl get.",
    )
    missing: Note | None = Field(default=None, description="The first names in status.missingSites, for kubectl get.")


class ServerState(Part):
    """State of the job's server."""

    run: Count | None = Field(default=None, description="Number of the server's current run, from 1.")
    ready: bool | None = Field(default=None, description="Whether the server is ready.")
    released: bool | None = Field(
        default=None,
        description="Whether the server has been ready since the job last had no pods, so that the sites may start.",
    )
    restarts: Count | None = Field(default=None, description="Number of restarts of the server.")
    counted: Count | None = Field(
        default=None, description="Number of restarts that count against failurePolicy.serverRestarts."
    )
    aggregator_restarts: Count | None = Field(
        default=None, description="Number of restarts of the aggregator with the most, plus evictions of any of them."
    )
    counted_round: Count | None = Field(
        default=None, description="Number of completed rounds at the last counted restart."
    )
    completed_rounds: Count | None = Field(
        default=None, description="Number of rounds that were complete when the current run started."
    )
    continued_after: Count | None = Field(
        default=None, description="Last attempt that failed and was continued, or after which the sites were changed."
    )
    job: str | None = Field(
        default=None, max_length=63, title="text", description="Name of the Kubernetes Job of the current run."
    )
    endpoint: str | None = Field(
        default=None, max_length=512, title="host:port", description="Address of the server for clients in its cluster."
    )
    image: str | None = Field(
        default=None,
        max_length=512,
        title="text",
        description="Container image of the server: the hub's server image when the job started or was last resumed.",
    )
    external_endpoint: str | None = Field(
        default=None,
        max_length=512,
        title="host:port",
        description="Address of the server for clients outside its cluster.",
    )
    last_termination: Sentence | None = Field(
        default=None, description="Termination message of the last process that ended."
    )
    storage_class_name: str | None = Field(
        default=None,
        max_length=253,
        title="text",
        description="StorageClass requested for the server's volume, if any.",
    )


class Certificates(Part):
    """Expiry of the job's certificates."""

    server_not_after: Timestamp | None = Field(default=None, description="Expiry time of the server's certificate.")


class FailureValues(Part):
    """The numbers in the message of a job's failure."""

    ran_seconds: Count | None = Field(
        default=None, description="With DeadlineExceeded: running time after which the job's server gave up."
    )


class JobStatus(Status):
    """Observed state of the job."""

    state: Word | None = Field(
        default=None,
        description="Summary of the job's state, for display. It may change between versions; scripts should "
        "read conditions.",
    )
    operator_namespace: DnsLabel | None = Field(
        default=None,
        description="Namespace of the operator that manages the job. Its Lease fedjob-operator shows whether "
        "an operator is active.",
    )
    attempt: Count | None = Field(
        default=None, description="Number of the current attempt, from 1. Reports from earlier attempts are ignored."
    )
    runtime_image: str | None = Field(
        default=None,
        max_length=512,
        title="text",
        description="Image of the training script if the job sets none: the hub's runtime image when the job started.",
    )
    quorum: Count | None = Field(
        default=None,
        description="Minimum number of results for a round to count. A job without a quorum keeps the default "
        "that it started with.",
    )
    compatibility_version: Literal["0.1"] | None = Field(
        default=None,
        description="Set if the job started with other defaults, which it keeps: a serverLostSeconds of 600, and its quorum.",
    )
    defaults_version: str | None = Field(
        default=None,
        pattern=r"^[0-9]+\.[0-9]+$",
        max_length=16,
        title="a release, as MAJOR.MINOR",
        description="Release whose defaults the job has. A job keeps them once it starts.",
    )
    start_when: Literal["AllDecided"] | None = Field(
        default=None,
        description="Set if the job waits for every site's decision. A job keeps its default once it starts.",
    )
    start_time: Timestamp | None = Field(default=None, description="Time at which the job was first admitted.")
    running_time: Timestamp | None = Field(default=None, description="Time at which the first round started.")
    completion_time: Timestamp | None = Field(default=None, description="Time at which the job ended.")
    duration: str | None = Field(
        default=None,
        max_length=32,
        title="text",
        description="Active time of a finished job. Time spent paused or waiting for admission is excluded.",
    )
    failure: Word | None = Field(default=None, description="Reason for the failure, if the job has failed.")
    failure_values: FailureValues | None = Field(
        default=None, description="Numbers in the message of the failure, if the server has reported any."
    )
    suspended_time: Timestamp | None = Field(
        default=None, description="Time at which the job was paused. Unset otherwise."
    )
    suspended_seconds: Count | None = Field(
        default=None,
        description="Total seconds that the job was paused or failed, without the current pause. They do not count "
        "towards deadlines.",
    )
    waiting_time: Timestamp | None = Field(
        default=None,
        description="Time at which the job began to wait for sites that it needs: for their administrators, "
        "their queues, or other jobs.",
    )
    waiting_seconds: Count | None = Field(
        default=None,
        description="Total seconds that the job waited for such sites, without the current wait. They do not "
        "count towards deadlines.",
    )
    needed_sites: Count | None = Field(
        default=None, description="Number of training sites that must take part: all of them, or the quorum."
    )
    outage: Outage | None = Field(
        default=None,
        description="The sites that the open round waits for. The condition Progressing reports an outage once a site "
        "names a fault, or after spec.failurePolicy.siteLostSeconds.",
    )
    progress: Progress | None = Field(default=None, description="Progress of the job, as reported by its server.")
    metrics: tuple[Metric, ...] | None = Field(
        default=None, strict=False, max_length=32, description="Metrics of the global model."
    )
    initial_model: InitialModelState | None = Field(
        default=None, description="The model of spec.model.initial.path or fromJob."
    )
    inputs: tuple[InputState, ...] | None = Field(
        default=None, strict=False, max_length=MOST_INPUTS, description="The entries of spec.inputs."
    )
    adoption: Adoption | None = Field(default=None, description="The volume that the job has adopted, if any.")
    restored_claim: ClaimName | None = Field(
        default=None,
        description="PersistentVolumeClaim named by the status with which the job was restored. The job waits for it.",
    )
    model: FinalModel | None = Field(default=None, description="The final model, once the job is complete.")
    server: ServerState | None = Field(default=None, description="State of the job's server.")
    missing_sites: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        max_length=256,
        description="Sites that the result of a complete job lacks, in some or all rounds. Unset if there are none.",
    )
    announced: str | None = Field(
        default=None,
        max_length=64,
        title="text",
        description="The last end or wait of the job that the webhook of its namespace has been told of.",
    )
    site_summary: SiteSummary | None = Field(default=None, description="Number of sites by state.")
    sites: tuple[SiteState, ...] | None = Field(
        default=None, strict=False, max_length=256, description="State of each site of the job."
    )
    certificates: Certificates | None = Field(default=None, description="Expiry of the job's certificates.")
