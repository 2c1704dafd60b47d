"""Limits on what a hub and the sites of other clusters send each other."""

from typing import Final

from .limit import Limit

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
