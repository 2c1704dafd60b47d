"""Limits on connections to operators and servers."""

from typing import Final

from .limit import Limit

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
SPARE_CONNECTIONS: Final = Limit(
    _CALLS,
    "Connections of a site beyond its grant",
    8,
    "connections",
    "For its control stream, its script's log and the renewal of its certificate",
    "The server closes the site's longest idle connection, or else a new one for chunks",
)
CHUNK_CALLS: Final = Limit(
    _CALLS,
    "Concurrent streams of chunks, per certificate",
    128,
    "calls",
    "Each stream holds one batch of chunks in memory",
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
SILENT_SECONDS: Final = Limit(
    _CALLS,
    "Time without a byte on the connection of a control stream, while none of the site's transfers moves data",
    10,
    "seconds",
    "A site that is idle answers a ping every 5 seconds",
    "The server closes the connection within 2 more seconds, and the site is lost until it reconnects",
)
STALL_SECONDS: Final = Limit(
    _CALLS,
    "Time without a chunk in a download, or without data from the site in an upload",
    60,
    "seconds",
    "The server releases the resources of a stalled transfer; the site resumes it in another call",
    "The call fails with Unavailable",
)
LATE_SECONDS: Final = Limit(
    _CALLS,
    "Time without a chunk after which a transfer no longer takes memory or window from other sites",
    2,
    "seconds",
    "Longer than TCP's slow start over a high-latency link",
    "The site gets no further chunks until it has read those in flight",
)
EVICTION_SECONDS: Final = Limit(
    _CALLS,
    "Time for which a site can leave most of its chunks unread while another site waits",
    5,
    "seconds",
    "Unread chunks stay in the server's memory",
    "All its calls for chunks but the oldest fail with Unavailable; the site retries",
)
CHUNK_FIELDS: Final = Limit(
    _CALLS,
    "Fields of a chunk on the wire",
    16,
    "fields",
    "The format has 6, and each takes time on the server's event loop",
    "The call fails with InvalidArgument",
)
DELTA_RUNS: Final = Limit(
    _CALLS,
    "Runs of numbers in the lossless delta of a chunk",
    64,
    "runs",
    "Each takes a read of the base and up to eight calls of the decompressor. Most chunks have one",
    "The chunk is sent plain",
)
SMALL_MESSAGE_BYTES: Final = Limit(
    _CALLS,
    "Length of a message without a chunk",
    512 << 10,
    "bytes",
    "A message of empty fields takes many times its length in memory",
    "The call fails with InvalidArgument",
)
