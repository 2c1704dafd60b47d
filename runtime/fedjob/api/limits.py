"""Fixed limits: bounds on what another party can influence and no field of a resource configures.

Code reads `NAME.value`; `python -m fedjob.jobfile.reference limits > docs/reference/limits.md` prints the page. A bound that
users may want to change is a field of a resource instead.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Limit:
    """A fixed limit.

    scope: heading of the page under which it appears. what: the bounded quantity. value: in `unit`.
    reason: why this value. beyond: what happens when it is exceeded.
    """

    scope: str
    what: str
    value: int
    unit: str
    reason: str
    beyond: str


_SITE: Final = "Data from a site"

LOGGED_VALUES: Final = Limit(
    _SITE,
    "Scalars logged by a site, per round",
    10_000,
    "values",
    "The server holds them in memory and shows them in the report",
    "Further values are dropped, and counted in the warning `ValuesDropped`",
)
UNSENT_VALUES: Final = Limit(
    _SITE,
    "Logged scalars that wait at a site for the server's acknowledgement",
    100_000,
    "values",
    "They take about 25 MB of the script's memory, and bridge a long outage of the server",
    "The oldest are dropped, and counted in the warning `ValuesDropped`",
)
REPEATED_UPDATES: Final = Limit(
    _SITE,
    "Updates that a site's process sends beyond twice the job's rounds, except in Split and Custom",
    16,
    "updates",
    "A round is repeated after some failures, but a server must not get any number of updates that way",
    "The site declines further training",
)
SITE_WARNINGS: Final = Limit(
    _SITE,
    "Different warnings of a site, per job",
    16,
    "warnings",
    "A warning is meant to be read",
    "The last one is `TooManyWarnings`; further ones are in the site's log only",
)
WARNING_TEXT: Final = Limit(
    _SITE,
    "Length of a warning",
    1000,
    "bytes of UTF-8",
    "Enough for a problem, some names and a remedy",
    "The text is truncated and marked with …; the site's log has all of it",
)
LOGGED_KEYS: Final = Limit(
    _SITE,
    "Keys under which a site logs scalars, per job",
    256,
    "keys",
    "Each key is a curve in the report",
    "Values under further keys are dropped, and counted in the warning `ValuesDropped`",
)
SITE_LINES: Final = Limit(
    _SITE,
    "Lines in the log of a server or an operator about one site, or about all unknown clients, per 10 seconds",
    50,
    "lines",
    "A site that starts, is refused and reconnects causes a handful; a flood would rotate away other entries",
    "Further lines are dropped; one line reports their number after the 10 seconds",
)
FLUSH_SECONDS: Final = Limit(
    _SITE,
    "Time that the server waits for a logged value after the end of the job, and an ending script for an acknowledgement",
    10,
    "seconds",
    "Values logged after the loop still arrive, but a script that does other work cannot delay the job",
    "The server ends with the warning `ScriptOutlivedJob`; the site's log counts the values that were not sent",
)
DRAIN_SECONDS: Final = Limit(
    _SITE,
    "Time after the end of the job in which sites may keep logging",
    120,
    "seconds",
    "Enough for a full backlog on a busy machine, but a script that never stops logging cannot hold the job",
    "The server ends with the warning `ScriptOutlivedJob`; the site's log counts the values that were not sent",
)
OPEN_FETCHES: Final = Limit(
    _SITE,
    "Concurrent downloads of a site",
    8,
    "streams",
    "A site needs one, and a stale one takes a moment to end",
    "The call fails with ResourceExhausted",
)
OPEN_UPLOADS: Final = Limit(
    _SITE,
    "Concurrent uploads of a site",
    4,
    "streams",
    "A site needs one, and more only if its workflow sends tasks to other sites; each reserves disk space",
    "The site retries until one has ended",
)
CARD_BYTES: Final = Limit(
    _SITE,
    "Key card of a site, with its certificate",
    8 << 10,
    "bytes",
    "The server and every other site hold it in memory",
    "Other sites refuse it as UntrustedKey",
)
MASK_RETRIES: Final = Limit(
    _SITE,
    "Answers of a site in one round that lack its masked update",
    2,
    "answers",
    "Each time, all other sites upload again",
    "The round continues without the site (UpdateLost)",
)
CARD_WAIT_SECONDS: Final = Limit(
    _SITE,
    "Time from a script's start in which a message of a Custom workflow waits for a site that has never connected",
    3600,
    "seconds",
    "A message is encrypted for its receivers' keys. The wait also ends with `failurePolicy.siteLostSeconds`",
    "A task goes to the other receivers; that site refuses a note as Misaddressed",
)
QUEUED_CARDS: Final = Limit(
    _SITE,
    "Messages that wait for a site's control stream when a key card is added",
    4096,
    "messages",
    "Sites that keep changing their cards, and one that does not read, must not fill the server's memory",
    "The stream is closed; the site reconnects and gets the current cards",
)
TASKS_OF_A_SITE: Final = Limit(
    _SITE,
    "Tasks and notes that a site sends to other sites, per round",
    256,
    "messages",
    "Each has files and an entry in the journal until the round is over",
    "The site's call fails with TooMany",
)
SENT_HEADER_BYTES: Final = Limit(
    _SITE,
    "File headers of all parts that a site sends to other sites, per round",
    16 << 20,
    "bytes",
    "The server holds them in memory, where they take about eight times their length",
    "The site's call fails with TooLarge",
)
NAME: Final = Limit(
    _SITE,
    "Length of a metric name or log key",
    128,
    "bytes of UTF-8",
    "It becomes a column, a chart and a label; the status of a FederatedJob takes 128 characters",
    "The name is truncated and marked with …",
)
SENTENCE: Final = Limit(
    _SITE,
    "Length of a reason sent by a site or a server, such as why a site skips a round",
    2000,
    "bytes of UTF-8",
    "Enough for the last lines of a traceback",
    "The text is truncated and marked with …",
)
METRIC_SERIES: Final = Limit(
    _SITE,
    "Metric names per job in Prometheus",
    64,
    "names",
    "Each is a time series for every site",
    "Further names are omitted and counted",
)
OPTIMIZER_BYTES: Final = Limit(
    _SITE,
    "Optimizer state that the server did not send out, per parameter of the model",
    16,
    "bytes",
    "Adam keeps two float32 values per parameter; AMSGrad with master weights keeps four",
    "The result is refused as TooLarge before the upload",
)
OFFER_HEADER_BYTES: Final = Limit(
    _SITE,
    "File header of an offered model",
    4 << 20,
    "bytes",
    "Enough for about 40,000 tensors; parsing takes twenty times its length in memory",
    "The offer is refused as Malformed",
)
_HUB: Final = "Assignments from a hub in another cluster"

ASSIGNMENTS: Final = Limit(
    _HUB,
    "SiteJobs at a site",
    1100,
    "jobs",
    "A hub sends at most 1,000 running and 100 ended jobs",
    "The site refuses further jobs until there is room",
)
KEPT_DENIALS: Final = Limit(
    _HUB,
    "Denied SiteJobs that a site keeps after its hub has withdrawn them",
    100,
    "jobs",
    "The hub may assign such a job again, and a program may deny any number",
    "The oldest is deleted, with its denial",
)
ASSIGNED_BYTES: Final = Limit(
    _HUB,
    "Size of all SiteJobs at a site",
    64 * 2**20,
    "bytes",
    "The site's API server stores them before its policy decides, and its operator holds them in memory",
    "The site refuses further jobs until there is room",
)
ASSIGNMENT_BYTES: Final = Limit(
    _HUB,
    "Size of one assignment, as JSON",
    3 * 2**20,
    "bytes",
    "An API server accepts no more",
    "The site refuses this job",
)
TOKEN_CHARACTERS: Final = Limit(
    _HUB,
    "Length of a job's token for a site",
    16_384,
    "characters",
    "Enough for an ID token with 200 groups",
    "The job is invalid",
)
JWKS_CHARACTERS: Final = Limit(
    _HUB,
    "Length of the keys of one issuer of tokens",
    65_536,
    "characters",
    "A token may have to be checked against each key; enough for 30 keys with their certificates",
    "The policy is invalid",
)
ASSIGNMENT_VALUES: Final = Limit(
    _HUB,
    "JSON values in one assignment",
    16_384,
    "values",
    "The largest valid one has about 11,000; each invalid value costs an error message",
    "The site refuses this job",
)
ASSIGNMENT_WRITES: Final = Limit(
    _HUB,
    "SiteJobs that a hub creates or changes, per second, after the first 1,100",
    10,
    "writes",
    "Each is a write to the site's API server, and may cause events and log lines",
    "The site follows the hub more slowly",
)
REGISTRATION_WRITES: Final = Limit(
    _HUB,
    "Changes of the hub's address, its trust bundle or the site's certificate, per minute",
    30,
    "writes",
    "Each is a write of a Secret, and a new bundle renews the certificate of every job",
    "The site follows the hub more slowly",
)
REPLY_BYTES: Final = Limit(
    _HUB,
    "Size of a reply with assignments",
    16 * 2**20,
    "bytes",
    "Enough for eight large assignments; other replies have the limit of small requests",
    "The site reports NotAHub and retries",
)
REPLY_VALUES: Final = Limit(
    _HUB,
    "JSON values in a reply",
    262_144,
    "values",
    "Parsing takes up to 100 bytes of memory for each",
    "The site reports NotAHub and retries",
)
REPLY_SECONDS: Final = Limit(
    _HUB,
    "Time for a reply, beyond the 20 seconds for which the hub may wait for changes",
    15,
    "seconds",
    "A hub that does not answer must not hold the site's requests",
    "The site reports HubUnreachable and retries",
)
SIGNING_WAIT: Final = Limit(
    _HUB,
    "Time that a site's reconciles wait for certificates, per second, after the first two minutes",
    4,
    "seconds",
    "A slow hub may occupy half of the eight workers; the others enforce the policy",
    "Jobs without a certificate report HubUnreachable and retry",
)

_HUB_API: Final = "Requests to the hub's operator"

SYNC_BYTES: Final = Limit(
    _HUB_API,
    "Size of a site's report on its jobs",
    2**20,
    "bytes",
    "A site sends 500,000 bytes of statuses at a time, and lists up to 2,048 jobs",
    "The request is refused (413)",
)
SMALL_BYTES: Final = Limit(
    _HUB_API,
    "Size of a request for a certificate, and of its reply",
    65_536,
    "bytes",
    "It holds a few certificates; strangers can send one to the enrolment port",
    "The request is refused (413)",
)
REQUEST_VALUES: Final = Limit(
    _HUB_API,
    "JSON values in a request",
    65_536,
    "values",
    "A site sends half as many at most; they are counted before the request is parsed",
    "The request is refused (400)",
)
BODY_SECONDS: Final = Limit(
    _HUB_API,
    "Time for the body of a request",
    10,
    "seconds",
    "The body is in memory until it is complete",
    "The request is refused (408)",
)
OPEN_SYNCS: Final = Limit(
    _HUB_API,
    "Concurrent reports of a site",
    4,
    "requests",
    "A site needs two: one waits for changes, the other reports its own",
    "The request is refused (429)",
)
HUB_REQUESTS: Final = Limit(
    _HUB_API,
    "Reports of a site or a job's server, per second, in bursts of 80",
    20,
    "requests",
    "A busy site sends 13; a server sends one in five seconds, and the hub stores one a second",
    "The request waits",
)
HUB_TIME: Final = Limit(
    _HUB_API,
    "Processor time for the requests of a site or a job's server, per second, in bursts of 2,000",
    200,
    "milliseconds",
    "The operator has one event loop, which also renews its lease",
    "The request waits; the site sends the remaining statuses again",
)
HUB_WRITES: Final = Limit(
    _HUB_API,
    "Status writes for a site, per second, in bursts of 40",
    10,
    "writes",
    "Each may change a job's status and cause an event; the first status of an assignment does not count",
    "A new connection waits; the site sends the remaining statuses again",
)
HUB_SIGNATURES: Final = Limit(
    _HUB_API,
    "Certificates for the jobs of a site, per second, in bursts of 40",
    10,
    "certificates",
    "Each may be a call to the KMS; one a minute for each job does not count",
    "The request waits",
)
HUB_RENEWALS: Final = Limit(
    _HUB_API,
    "Certificates for the operator of a site, per minute",
    30,
    "certificates",
    "A site needs one in five days; each is a signature and a status write",
    "The request is refused (429)",
)
STORING_SECONDS: Final = Limit(
    _HUB_API,
    "Time for storing the statuses of one report",
    5,
    "seconds",
    "The site waits 15 seconds for the reply",
    "The site sends the remaining statuses again",
)
ASSIGNED_AT_ONCE: Final = Limit(
    _HUB_API,
    "Assignments in one reply: eight, or as many as first exceed",
    524_288,
    "bytes",
    "The reply is in memory until the site has read it",
    "The next reply has further ones",
)

_PORTS: Final = "Connections to an operator"

HUB_CONNECTIONS: Final = Limit(
    _PORTS,
    "Connections to the hub's API for sites and servers",
    2048,
    "connections",
    "Enough for 500 sites with four each",
    "The site or server with the most connections loses its oldest, an idle one first; strangers count as one site",
)
STRANGER_CONNECTIONS: Final = Limit(
    _PORTS,
    "Unfinished TLS handshakes among these",
    1024,
    "connections",
    "All sites return at once after a restart; each handshake takes about 45 KiB",
    "The oldest is closed",
)
OPEN_CONNECTIONS: Final = Limit(
    _PORTS,
    "Connections to the enrolment port, and likewise to the port for health and metrics",
    256,
    "connections",
    "Callers have no certificate, and need a connection for a moment only",
    "The oldest is closed, an idle one first",
)
PARTY_CONNECTIONS: Final = Limit(
    _PORTS,
    "Connections of one site or one job's server",
    24,
    "connections",
    "A site needs two, and one for each of its eight workers; those of a revoked key count separately",
    "Its oldest is closed, an idle one first",
)
PORT_BYTES: Final = Limit(
    _PORTS,
    "Requests and responses in memory, per port",
    16 * 2**20,
    "bytes",
    "Buffers take about three times as much",
    "Callers that hold more than their share lose their largest connection",
)
PARTY_BYTES: Final = Limit(
    _PORTS,
    "Share of one site, one server or all strangers in these bytes",
    2 * 2**20,
    "bytes",
    "Enough for a site's largest report and a reply",
    "Nothing, while the port has room",
)
HTTP_START: Final = Limit(
    _PORTS,
    "Time for a TLS handshake, for the headers of a request, and for closing after an error response",
    10,
    "seconds",
    "A silent connection must not occupy a slot",
    "The connection is closed",
)
HTTP_REQUEST: Final = Limit(
    _PORTS,
    "Time from the headers of a request to its response",
    90,
    "seconds",
    "A site may ask the hub to wait 60 seconds for changes",
    "The connection is closed",
)
HTTP_IDLE: Final = Limit(
    _PORTS,
    "Time for reading a response and beginning the next request",
    60,
    "seconds",
    "A site sends the next request at once",
    "The connection is closed",
)
HTTP_HEADERS: Final = Limit(
    _PORTS,
    "Headers of a request, each of up to 8,190 bytes",
    32,
    "headers",
    "Clients send fewer than ten",
    "The request is refused (400)",
)
HTTP_LINES: Final = Limit(
    _PORTS,
    "Line breaks in a request, including its body",
    512,
    "lines",
    "Each header and chunk takes time on the event loop; messages are JSON on one line, and are never decompressed",
    "The connection is closed",
)
SCRAPES: Final = Limit(
    _PORTS,
    "Scrapes of /metrics, per second, in bursts of 20",
    5,
    "requests",
    "Each visits every job",
    "The request waits",
)

_LOCAL: Final = "Local runs with `fedjob run`"

WORKING_FILES: Final = Limit(
    _LOCAL,
    "Files next to the job file that are copied for each site",
    500,
    "files",
    "Enough for code and small data, but not for a folder of images copied for a hundred sites",
    "The largest folders are linked instead of copied; a message names them",
)
WORKING_BYTES: Final = Limit(
    _LOCAL,
    "Total size of these files, per site",
    16 * 1024 * 1024,
    "bytes",
    "The copies for a hundred sites take less than 2 GB",
    "The largest files and folders are linked instead of copied; a message names them",
)
_AUTHOR: Final = "Job specification"

CODE_BYTES: Final = Limit(
    _AUTHOR,
    "Code in a job (spec.trainer.files), all files together",
    262_144,
    "bytes",
    "The namespace of each site gets a copy before the site's policy is checked; the hub's jobsAtOnce bounds "
    "the number of jobs",
    "The job is rejected; larger code belongs in the image",
)

_ANSWER: Final = "Metadata of a result"

SCORE_BINS: Final = Limit(
    _ANSWER,
    "Resolution of the scores of a pooled evaluation",
    16_384,
    "bins",
    "Their compressed counts travel with the metrics",
    "Scores in one bin count as tied; the report says if that may change a metric by more than 0.002",
)
ANSWER_TEXT: Final = Limit(
    _ANSWER,
    "Metrics and meta of a result, as JSON",
    64 << 10,
    "bytes",
    "They are stored in the journal, the history and the report",
    "The result is refused as Malformed",
)
ANSWER_DEPTH: Final = Limit(
    _ANSWER,
    "Nesting depth of meta",
    32,
    "levels",
    "Far above what people write, and far below the interpreter's stack limit",
    "The result is refused as Malformed",
)
ANSWER_METRICS: Final = Limit(
    _ANSWER,
    "Metrics of a result",
    64,
    "names",
    "Each is a value per site and round in the history, the status and the report",
    "The first ones are kept; the site and the server's log get the number of dropped ones",
)
ANSWER_PARTS: Final = Limit(
    _ANSWER,
    "Parts announced with a result",
    8,
    "parts",
    "There are three: params, optimizer_params and added",
    "The call is refused",
)
DESCRIPTION_BYTES: Final = Limit(
    _ANSWER,
    "Digests of frozen tensors and configuration of an adapter, compressed",
    48 << 10,
    "bytes",
    "They share a header with metrics and meta; enough for about 1,500 tensors",
    "A site sends the digests of a sample; a longer text is refused as Malformed",
)
DESCRIPTION_TEXT: Final = Limit(
    _ANSWER,
    "Digests of frozen tensors and configuration of an adapter, as JSON",
    2 << 20,
    "bytes",
    "The server holds them in memory, and the final model in its header",
    "A site sends the digests of a sample; a longer text is refused as Malformed",
)

_FILE: Final = "Tensor files, on the wire and on disk"

FILE_HEADER: Final = Limit(
    _FILE,
    "Header with names, shapes and nesting",
    32 << 20,
    "bytes",
    "Enough for the maximum number of tensors with names of 100 bytes",
    "The file is refused before its header is read",
)
FILE_TENSORS: Final = Limit(
    _FILE,
    "Tensors in a file",
    1 << 17,
    "tensors",
    "Each costs the reader a kilobyte and a few microseconds; the largest published models have 92,000",
    "The file is refused before its header is parsed; a script gets the error before anything is sent",
)
TENSOR_NAME: Final = Limit(
    _FILE,
    "Length of a tensor name: the keys on its path, joined",
    8 << 10,
    "bytes of UTF-8",
    "Names appear in messages and logs",
    "The file is refused; a script gets the error before anything is sent",
)
TENSOR_DIMENSIONS: Final = Limit(
    _FILE,
    "Dimensions of a tensor",
    64,
    "dimensions",
    "NumPy and PyTorch support no more",
    "The file is refused",
)
TREE_DEPTH: Final = Limit(
    _FILE,
    "Nesting depth of dicts, lists and tuples",
    100,
    "levels",
    "Far below the interpreter's stack limit, and far above the state of an optimizer",
    "The value is refused",
)
PART_BYTES: Final = Limit(
    _FILE,
    "Size of a part that a server announces to a site",
    1 << 42,
    "bytes",
    "An announced part takes memory before it arrives, 16 bytes per MiB",
    "The site fails with RemoteProtocolError",
)
INLINE_BYTES: Final = Limit(
    _FILE,
    "Files of a task or result that travel within a message, together",
    64 << 10,
    "bytes",
    "A call for each would cost more than the bytes; a server holds the small results of all sites in memory",
    "They travel in chunks",
)

_SPLIT: Final = "Batches of split learning"

BATCH_BYTES: Final = Limit(
    _SPLIT,
    "Tensors of one call across the cut, or of its reply",
    1 << 30,
    "bytes",
    "Both sites hold them in memory",
    "The script gets an error before anything is sent; the top leaves out a site that sends more",
)
PACKET_BYTES: Final = Limit(
    _SPLIT,
    "Data in a packet",
    256 << 10,
    "bytes",
    "A relayed packet shares the control stream with tasks",
    "A batch takes several packets",
)
WINDOW_PACKETS: Final = Limit(
    _SPLIT,
    "Packets that a site sends before the receiver asks for more",
    8,
    "packets",
    "The top holds as many of each bottom that awaits its turn",
    "The sender waits",
)
QUEUED_PACKETS: Final = Limit(
    _SPLIT,
    "Packets that wait for a control stream, or for a script, per site",
    32,
    "packets",
    "A site that does not read must not fill the memory of the server or of another site",
    "Packets are dropped; the receiver asks for them again",
)

_CALLS: Final = "Connections and calls to a server"

CONNECTIONS: Final = Limit(
    _CALLS,
    "TCP connections to a server, from sites and unknown clients",
    1024,
    "connections",
    "Each takes about 30 KiB and a file descriptor before it presents a certificate",
    "Further connections are closed; sites retry",
)
SITE_CONNECTIONS: Final = Limit(
    _CALLS,
    "Connections that a site is granted for its transfers",
    32,
    "connections",
    "They fill 1 Gbit/s at a round trip of 200 ms. All sites together get at most half of a server's connections",
    "The site opens no more",
)
CHUNK_CALLS: Final = Limit(
    _CALLS,
    "Concurrent calls for single chunks, per certificate",
    128,
    "calls",
    "The largest window in both directions; each call holds a chunk in memory",
    "Further calls fail with Unavailable; the site retries",
)
HANDSHAKE_SECONDS: Final = Limit(
    _CALLS,
    "Duration of a TLS handshake, from the TCP connection on",
    10,
    "seconds",
    "A silent connection must not occupy a slot",
    "The connection is closed",
)
IDLE_SECONDS: Final = Limit(
    _CALLS,
    "Idle time of a connection without a call",
    60,
    "seconds",
    "A training process always has an open call",
    "The connection is closed",
)
OPEN_CALLS: Final = Limit(
    _CALLS,
    "Concurrent calls, per certificate and per connection",
    24,
    "calls",
    "A site needs its control stream, an upload and downloads, and twice that while its certificate is renewed",
    "Further calls fail with Unavailable; the site retries",
)
FIRST_MESSAGE_SECONDS: Final = Limit(
    _CALLS,
    "Time from the start of a call to its first message",
    10,
    "seconds",
    "Clients send the message immediately",
    "The call fails with Unavailable",
)
STALL_SECONDS: Final = Limit(
    _CALLS,
    "Time without a chunk in an upload or download",
    60,
    "seconds",
    "The server releases the resources of a stalled transfer; the site resumes it in another call",
    "The call fails with Unavailable",
)
CHUNK_FIELDS: Final = Limit(
    _CALLS,
    "Fields of a chunk on the wire",
    16,
    "fields",
    "The format has 4, and each takes time on the server's event loop",
    "The call fails with InvalidArgument",
)
SMALL_MESSAGE_BYTES: Final = Limit(
    _CALLS,
    "Length of a message without a chunk",
    512 << 10,
    "bytes",
    "A message of empty fields takes many times its length in memory",
    "The call fails with InvalidArgument",
)


_PEOPLE: Final = "Status, summary and report"

MATRIX_SITES: Final = Limit(
    _PEOPLE,
    "Sites of a cross-site evaluation",
    64,
    "sites",
    "Downloads, evaluations and cells of the matrix grow with their square",
    "The job is refused",
)
MATRIX_METRICS: Final = Limit(
    _PEOPLE,
    "Metrics in a cell of a cross-site evaluation",
    8,
    "names",
    "The whole matrix is one line of history.jsonl",
    "The first ones that the script sends are kept",
)
STATUS_CELLS: Final = Limit(
    _PEOPLE,
    "Cells of a cross-site evaluation in status.json and in the summary table",
    72,
    "cells",
    "They are the matrix of eight sites; the last rows are kept, with that of the global model",
    "Further cells are counted; history.jsonl and the report have all",
)
SERVER_WARNINGS: Final = Limit(
    _PEOPLE,
    "Different warnings of a server and its workflow, per job",
    32,
    "warnings",
    "A workflow could give a new one in every round",
    "The last one is `TooManyWarnings`; further ones are in the server's log only",
)
STATUS_WARNINGS: Final = Limit(
    _PEOPLE,
    "Warnings in the terminal, the status and the report",
    32,
    "warnings",
    "The same warning of many sites counts once, and every reason gets a place before any gets a second one",
    "Further warnings are counted; the server's log has them",
)
STATUS_METRICS: Final = Limit(
    _PEOPLE,
    "Metrics of the job in status.json",
    32,
    "names",
    "The file is written up to five times a second, and the live view shows four; metrics from most sites come first",
    "Further metrics are counted (metricsLeftOut); history.jsonl has all",
)
STATUS_SITE_METRICS: Final = Limit(
    _PEOPLE,
    "Metrics of each site in status.json",
    8,
    "names",
    "Each of 256 sites may have some; metrics of the job come first",
    "history.jsonl has all",
)
HUB_METRICS: Final = Limit(
    _PEOPLE,
    "Metrics in the status of a FederatedJob",
    32,
    "names",
    "Objects of the API server must be small",
    "Further metrics are omitted; the report has more",
)
HUB_REPORT: Final = Limit(
    _PEOPLE,
    "Progress report from a server to its hub",
    262_144,
    "bytes",
    "Enough for 256 sites with a sentence each, and some reserve",
    "The server truncates texts and names until the report fits; the hub rejects a larger one (413)",
)
SUMMARY_SITES: Final = Limit(
    _PEOPLE,
    "Sites in the summary table of a run",
    32,
    "sites",
    "They fill a screen or two",
    "The table has the lowest, median and highest values, and the sites in the most trouble; the report has all",
)
SUMMARY_VALUES: Final = Limit(
    _PEOPLE,
    "Metrics and log keys in the summary table of a run",
    24,
    "names",
    "They fill a screen; names from most sites come first, so that one site cannot displace the others",
    "Further names are counted; the report has more",
)
REPORT_NAMES: Final = Limit(
    _PEOPLE,
    "Metrics, and likewise log keys, with a chart and a column in the report",
    32,
    "names",
    "Each chart covers every site and round; the page stays fast and within a few MiB",
    "Further names are counted; history.jsonl and metrics.jsonl have all",
)
SUMMARY_ROWS: Final = Limit(
    _PEOPLE,
    "Rows of a workflow's table in the terminal",
    12,
    "rows",
    "Several tables fit a screen",
    "Further rows are counted; see the report",
)
REPORT_ROWS: Final = Limit(
    _PEOPLE,
    "Rows of a workflow's table in the report",
    2000,
    "rows",
    "The page stays fast",
    "Further rows are counted; history.jsonl has all",
)
COMPARED_BYTES: Final = Limit(
    _PEOPLE,
    "Size of a script whose lines a comparison of runs compares",
    128 * 1024,
    "bytes",
    "The time of a diff can grow with the square of its lines",
    "The comparison shows the file's digest",
)
COMPARED_LINES: Final = Limit(
    _PEOPLE,
    "Lines of a script's diff in a comparison of runs",
    200,
    "lines",
    "A longer diff is a rewrite",
    "Further lines are counted",
)
TRACKER_DRAIN_SECONDS: Final = Limit(
    _PEOPLE,
    "Time that `fedjob run` waits for experiment trackers, after it has printed the job's results",
    20,
    "seconds",
    "A tracker may be slow or hang",
    "The command ends with the job's exit code; `fedjob track` adds the rest",
)
TRACKER_WAIT_SECONDS: Final = Limit(
    _PEOPLE,
    "Time that a request waits while an MLflow server asks for pauses",
    300,
    "seconds",
    "Enough for a rate limit by the minute; a quota by the hour would look like a hang",
    "Tracking is retried while the job runs; afterwards `fedjob track` fails and names the pause",
)
TRACKER_SEARCH_PAGES: Final = Limit(
    _PEOPLE,
    "Pages of a search in MLflow",
    1000,
    "pages",
    "A server that ignores the filter returns everything, and a faulty one may never end",
    "Tracking or the export fails",
)
TRACKER_RUN_IDS: Final = Limit(
    _PEOPLE,
    "IDs that are tried for one run in W&B",
    100,
    "IDs",
    "Each deletion of the run uses one up",
    "Tracking fails; another project has new IDs",
)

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
    "They hold about 100,000 entries, and a hub can cause entries at will",
    "No script starts until the site deletes old ones; only policy changes and the ends of runs are recorded",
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

_EXPORT: Final = "Exports to an OCI registry"

EXPORT_ATTEMPTS: Final = Limit(
    _EXPORT,
    "Attempts to upload a file, after a broken connection or the status 408, 429 or 5xx",
    6,
    "attempts",
    "The pauses double from 1 s, and bridge a restart of the registry of half a minute",
    "The export fails; the next one skips the files that have arrived",
)
EXPORT_WAIT_SECONDS: Final = Limit(
    _EXPORT,
    "Pause that a registry asks for in `Retry-After`",
    300,
    "seconds",
    "Enough for a rate limit by the minute; a quota by the hour would look like a hang",
    "The export fails at once, and names the pause",
)
EXPORT_REDIRECTS: Final = Limit(
    _EXPORT,
    "Redirects of a request",
    5,
    "redirects",
    "Each may send the file again",
    "The export fails",
)

_CHECKS: Final = "Checks of a SitePolicy"

CHECKS_TEXT: Final = Limit(
    _CHECKS,
    "Length of all expressions of a policy together",
    8192,
    "characters",
    "The operator parses them between the reconciles of other sites",
    "No check can be evaluated; the policy's condition `ChecksValid` is false",
)
CHECK_DEPTH: Final = Limit(
    _CHECKS,
    "Depth of an expression's syntax tree",
    64,
    "levels",
    "Enough for some 50 terms joined by `&&`",
    "The check cannot be evaluated; the policy's condition `ChecksValid` is false",
)
CHECK_STEPS: Final = Limit(
    _CHECKS,
    "Work of all checks in one decision",
    25_000,
    "steps",
    "Enough for several passes over 256 sites; 0.1 to 0.6 s of the operator's time",
    "The check and all later ones cannot be evaluated",
)
CHECK_PATTERN: Final = Limit(
    _CHECKS,
    "Length of a regular expression",
    256,
    "characters",
    "Its compilation cannot be interrupted",
    "The check cannot be evaluated",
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


_TREES: Final = "Boosted trees"

TREE_FEATURES: Final = Limit(
    _TREES,
    "Columns of a table",
    4096,
    "columns",
    "Each has a histogram in every node",
    "`train_trees` raises ValueError",
)
HISTOGRAM_BYTES: Final = Limit(
    _TREES,
    "Histograms of one level: 16 bytes × classes × 2^(maxDepth - 1) × columns × (bins + 1)",
    256 << 20,
    "bytes",
    "The server holds those of two levels in memory",
    "The job fails before its first tree (`TooLarge`)",
)

_SIDECAR: Final = "Trackers on a cluster"

TRACKER_DRAIN: Final = Limit(
    _SIDECAR,
    "Time for the last values after a job's end",
    22,
    "seconds",
    "The kubelet kills the sidecar after 30",
    "The condition `Tracking` is `Incomplete`; `fedjob track` sends the rest",
)
TRACKER_CREDENTIAL: Final = Limit(
    _SIDECAR,
    "Size of a value in a destination's Secret",
    16_384,
    "bytes",
    "HTTP servers refuse longer headers",
    "The condition `Tracking` is `ConfigMissing`",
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
OUTPUT_BYTES: Final = Limit(
    _OUTPUTS,
    "Size of these files together",
    64 * 2**30,
    "bytes",
    "A sparse file can be larger than its volume",
    "As above; `--max-gib` sets another bound",
)


def table() -> tuple[Limit, ...]:
    """Return all limits of this module, in order of definition."""
    return tuple(value for value in globals().values() if isinstance(value, Limit))
