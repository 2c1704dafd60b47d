"""Limits on what a site sends to its server."""

from typing import Final

from .limit import Limit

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
    2048,
    "keys",
    "Each key is a curve in a tracker",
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
    "The server ends with the warning `ValuesDropped`; the site's log counts the values that were not sent",
)
DRAIN_SECONDS: Final = Limit(
    _SITE,
    "Time after the end of the job in which sites may keep logging",
    120,
    "seconds",
    "Enough for a full backlog on a busy machine, but a script that never stops logging cannot hold the job",
    "The server ends with the warning `ValuesDropped`; the site's log counts the values that were not sent",
)
OPEN_FETCHES: Final = Limit(
    _SITE,
    "Concurrent downloads of single ranges by a site",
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
    "Signed public key of a site, with its certificate",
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
    "A message is encrypted for its receivers' keys. With a quorum, the wait ends after `failurePolicy.siteLostSeconds`",
    "That site rejects the message as Misaddressed, which fails a job that needs every site",
)
QUEUED_CARDS: Final = Limit(
    _SITE,
    "Queued messages per site during key distribution",
    4096,
    "messages",
    "Sites that keep changing their keys, and one that does not read, must not fill the server's memory",
    "The stream is closed; the site reconnects and gets the current keys",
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

IMAGE_INDEX_BYTES: Final = Limit(
    "Image archives",
    "Index that `fedjob-site load` reads",
    1 << 20,
    "bytes",
    "The index of one image takes less than 1 KiB",
    "The archive counts as having no name and no digest",
)
