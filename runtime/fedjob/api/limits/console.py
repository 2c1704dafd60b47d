"""Limits of the web console."""

from typing import Final

from .limit import Limit

_CONSOLE: Final = "Web console"
CONSOLE_HEADERS: Final = Limit(
    _CONSOLE,
    "Headers of a request",
    64,
    "headers",
    "A browser sends about 20, and proxies add theirs. Connections have the bounds of an operator's metrics port",
    "The request is refused (400)",
)
CONSOLE_HEADER: Final = Limit(
    _CONSOLE,
    "One header of a request",
    64 << 10,
    "bytes",
    "A browser also sends the cookies of other applications in the organization's domain",
    "The request is refused (400)",
)
CONSOLE_FORM: Final = Limit(
    _CONSOLE,
    "Size of a form",
    16_384,
    "bytes",
    "The longest field is the reason for a denial",
    "The form is refused (403)",
)
CONSOLE_REQUESTS: Final = Limit(
    _CONSOLE,
    "Requests of one session, per second, in bursts of ten times as many",
    10,
    "requests",
    "An open page refreshes every four seconds",
    "The request is refused (429)",
)
CONSOLE_LOGINS: Final = Limit(
    _CONSOLE,
    "Begun and finished logins of all people, per second, in bursts of ten times as many",
    20,
    "requests",
    "Each can cause requests to the OpenID Connect provider",
    "The request is refused (429); existing sessions continue",
)
CONSOLE_PROVIDER_REPLY: Final = Limit(
    _CONSOLE,
    "Response of the OpenID Connect provider, which has ten seconds",
    262_144,
    "bytes",
    "Enough for tokens with a thousand groups",
    "The login fails",
)
CONSOLE_SESSION: Final = Limit(
    _CONSOLE,
    "Duration of a session",
    12,
    "hours",
    "An open page would renew its login without end",
    "The person logs in again",
)
CONSOLE_SESSIONS: Final = Limit(
    _CONSOLE,
    "Sessions of all people",
    1024,
    "sessions",
    "They are in memory; only a member of a listed group gets one",
    "The oldest ends",
)
CONSOLE_SESSIONS_OF_PERSON: Final = Limit(
    _CONSOLE,
    "Sessions of one person",
    8,
    "sessions",
    "One person must not displace the others",
    "That person's oldest ends",
)
CONSOLE_ROWS: Final = Limit(
    _CONSOLE,
    "Jobs or audit entries in one list of a page",
    25,
    "rows",
    "A page takes about the same time whatever the number of jobs",
    "The list has further pages",
)
CONSOLE_CHARTS: Final = Limit(
    _CONSOLE,
    "Charts on the page of a study",
    8,
    "charts",
    "The page fetches them at each refresh",
    "Further charts are counted; the report has them",
)
