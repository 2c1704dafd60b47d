"""Limits on a site's audit log, script log and outputs."""

from typing import Final

from .limit import Limit

_AUDIT: Final = "Audit log of a site"
AUDIT_TEXT: Final = Limit(
    _AUDIT,
    "Length of a text in an entry",
    1000,
    "bytes of UTF-8",
    "Enough for a warning, or the reasons of a refusal",
    "The text is truncated and marked with …",
)
AUDIT_ENTRY: Final = Limit(
    _AUDIT,
    "Size of an entry",
    32_768,
    "bytes",
    "Enough for the names of 256 sites",
    "Its largest fields are replaced by …",
)
AUDIT_FILE: Final = Limit(
    _AUDIT,
    "File that `fedjob audit` reads",
    256 * 2**20,
    "bytes",
    "A script can write to its log, and the command holds all entries in memory",
    "The rest is not read, which counts as a problem",
)
AUDIT_SEGMENT: Final = Limit(
    _AUDIT,
    "Entries in one ConfigMap of the operator's log",
    128 * 2**10,
    "bytes",
    "Each write replaces the whole object",
    "The log continues in the next ConfigMap",
)
AUDIT_SEGMENTS: Final = Limit(
    _AUDIT,
    "ConfigMaps of the operator's log",
    512,
    "objects",
    "A hub can cause entries at will. They hold about 100,000 entries; only a site that cannot archive has so many",
    "No script starts until old ones are archived; only policy changes and the ends of runs are recorded",
)
AUDIT_LIVE_SEGMENTS: Final = Limit(
    _AUDIT,
    "ConfigMaps of the operator's log before it is archived",
    128,
    "objects",
    "They take space in etcd",
    "The operator moves the oldest 32 to a file on a claim of the site",
)
AUDIT_CARRIED: Final = Limit(
    _AUDIT,
    "Unchanged SiteJobs whose state a ConfigMap of the log repeats",
    128,
    "SiteJobs",
    "A write must not grow with the number of SiteJobs",
    "A new leader reads one more ConfigMap for each 128, and these ConfigMaps are not archived yet",
)
LEDGER_ENTRIES: Final = Limit(
    _AUDIT,
    "Entries in the ledger of a site's privacy budgets",
    500,
    "entries",
    "Each job on data with a budget takes one, and all are in one ConfigMap of at most 1 MiB",
    "No further job is charged, and so none starts on such data, until the site starts a new ledger",
)
AUDIT_BACKLOG: Final = Limit(
    _AUDIT,
    "Changes that wait for a write of the operator's log",
    4096,
    "changes",
    "The operator holds them in memory while the API server fails",
    "Of later changes, only the last state of each job and of the policy is recorded",
)

_SCRIPT_LOG: Final = "The log that a site sends of its script"
_DROPPED: Final = "The oldest lines are dropped, and `fedjob logs` shows their number"
SCRIPT_LOG_LINE: Final = Limit(
    _SCRIPT_LOG, "Length of a line", 2000, "bytes", "A line is meant to be read", "The line is cut, and ends with …"
)
SCRIPT_LOG_RATE: Final = Limit(
    _SCRIPT_LOG,
    "Text of a site per second, with 32 bytes added to each line",
    2048,
    "bytes",
    "A log must neither compete with updates nor carry a data set",
    _DROPPED,
)
SCRIPT_LOG_BURST: Final = Limit(
    _SCRIPT_LOG,
    "Text that a pod sends at once, after its start or a pause; the server takes four times as much of a site",
    64 << 10,
    "bytes",
    "Scripts print much as they start. A quarter is reserved for the last lines, such as a traceback",
    _DROPPED,
)
SCRIPT_LOG_TOTAL: Final = Limit(
    _SCRIPT_LOG,
    "Text of a site per job. The server counts across restarts, the site only with the same folder on `pods.stateClaim`",
    64 << 20,
    "bytes",
    "It bounds what a careless script reveals",
    "Only the number of further lines is sent",
)
SCRIPT_LOG_SLOW_RATE: Final = Limit(
    _SCRIPT_LOG,
    "Text of a site per second in the last quarter of that total",
    16,
    "bytes",
    "The newest lines of a script that never stops printing arrive for twelve more days",
    _DROPPED,
)
SCRIPT_LOG_WAITING: Final = Limit(
    _SCRIPT_LOG, "Lines that wait at a site for the server", 2000, "lines", "They take the pod's memory", _DROPPED
)
SCRIPT_LOG_FILE: Final = Limit(
    _SCRIPT_LOG,
    "Lines of all sites on the server's volume, and at most 1% of it. None are added with less than eight times that free",
    8 << 20,
    "bytes",
    "The volume is for the job's state",
    "Each site keeps its newest lines, in an equal part of half the size",
)
SCRIPT_LOG_SECONDS: Final = Limit(
    _SCRIPT_LOG,
    "Time for the last lines after a script's end; a server waits half as long after the job's",
    10,
    "seconds",
    "A restart waits for the pod",
    "They are only in the pod's log",
)

_OUTPUTS: Final = "Outputs at a site"
PROGRESS_SECONDS: Final = Limit(
    _OUTPUTS,
    "Shortest time between two readings of a running client's rounds and bytes",
    10,
    "seconds",
    "Each change is a write of the SiteJob's status",
    "The status lags behind the client",
)
PROGRESS_PODS: Final = Limit(
    _OUTPUTS,
    "Clients whose rounds and bytes an operator reads, per second",
    5,
    "pods",
    "A hub's cluster may have a thousand clients",
    "Each is read less often",
)
OUTPUT_FILES: Final = Limit(
    _OUTPUTS,
    "Files and folders that `fedjob site download` takes of a job, beside the model",
    10_000,
    "entries",
    "A script chooses their number",
    "The rest stays on the claim, and the command fails after copying the others",
)
SITE_TABLES: Final = Limit(
    _OUTPUTS,
    "Result tables that a site gets from a regression or from statistics, as JSON",
    1 << 20,
    "bytes",
    "The server sends them in one message",
    "The site gets no tables, and the job warns with ModelNotDelivered",
)
OUTPUT_BYTES: Final = Limit(
    _OUTPUTS,
    "Size of these files together",
    64 * 2**30,
    "bytes",
    "A sparse file can be larger than its volume",
    "As above; `--max-gib` sets another bound",
)
STUDY_APPROVALS: Final = Limit(
    "Study approvals",
    "Study approvals that a site stores, with room for all their jobs",
    768 << 10,
    "bytes",
    "They share one ConfigMap",
    "The oldest that have ended are dropped; if none has, jobs can be approved only one by one",
)
