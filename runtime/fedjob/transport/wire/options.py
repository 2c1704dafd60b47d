"""gRPC options shared by client and server. `liveness` explains why no ping may have to wait behind data."""

from __future__ import annotations

from ..objects.chunks import CHUNK_BYTES, WINDOW_CHUNKS

MAX_MESSAGE_BYTES = CHUNK_BYTES + (1 << 20)  # enough for a chunk, and for an Announce with its header
SERVICE = "fedjob.v1.Federation"
UPLOAD_KEY = "fedjob-upload"  # in the metadata of SubmitRanges
HEARTBEAT_SECONDS = 2.0
PATIENT_MILLISECONDS = 3_600_000  # for an answer that may wait behind data, where something else detects a dead peer
CONNECTION_OPTIONS = [
    ("grpc.keepalive_time_ms", 5_000),  # without any byte from the peer, before a ping
    # Measured: this does not limit the wait for a ping's answer. It sets TCP_USER_TIMEOUT, which also ends a connection
    # whose window stays closed, as that of a proxy with full buffers does for many seconds.
    ("grpc.keepalive_timeout_ms", 30_000),
    ("grpc.http2.settings_timeout", PATIENT_MILLISECONDS),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
]
CLIENT_OPTIONS = [
    *CONNECTION_OPTIONS,
    ("grpc.http2.ping_timeout_ms", 10_000),
    # gRPC would size its window by pings, which it sends while data arrives. A fixed window also bounds what is lost
    # with the connection: this much, what the server has read ahead, what gRPC has queued, and a part of a chunk.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", (WINDOW_CHUNKS - 8) * CHUNK_BYTES),
    ("grpc.http2.max_frame_size", CHUNK_BYTES),  # without those pings it stays at 16 KiB, which costs CPU time
]
