"""Limits on what a site announces: its catalog, and the messages of its webhook."""

from typing import Final

from .limit import Limit

_CATALOGS: Final = "Catalogs"
CATALOG_BYTES: Final = Limit(
    _CATALOGS,
    "Size of all that a site publishes",
    128 * 2**10,
    "bytes",
    "The hub stores a copy for each namespace",
    "Nothing is published; the policy's condition `SettingsEffective` is false",
)
CATALOG_RATE: Final = Limit(
    _CATALOGS,
    "Updates of a site's SiteCatalogs, per second, in bursts of 4 MiB",
    8192,
    "bytes",
    "etcd keeps every version for some minutes",
    "Further updates wait",
)

_WEBHOOKS: Final = "Webhooks"
WEBHOOK_MESSAGES: Final = Limit(
    _WEBHOOKS,
    "Messages per hour, in bursts of five",
    30,
    "messages",
    "A hub can assign jobs at will, and a team can submit them",
    "The next message lists the requests or jobs that have arrived since",
)
WEBHOOK_LINES: Final = Limit(
    _WEBHOOKS,
    "Requests that one message to a site lists",
    5,
    "requests",
    "Chat servers split or truncate long messages",
    "The message counts the others",
)
WEBHOOK_JOBS: Final = Limit(
    _WEBHOOKS,
    "Jobs that one message to a team lists",
    10,
    "jobs",
    "Chat servers split or truncate long messages",
    "The message counts the others",
)
WEBHOOK_SECONDS: Final = Limit(
    _WEBHOOKS,
    "Time for a response",
    10,
    "seconds",
    "A chat server may hang",
    "The message is retried, at intervals that double from 10 seconds to 15 minutes",
)
