from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Key(_message.Message):
    __slots__ = ("kind", "round", "ask", "sender")
    KIND_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    ASK_FIELD_NUMBER: _ClassVar[int]
    SENDER_FIELD_NUMBER: _ClassVar[int]
    kind: str
    round: int
    ask: int
    sender: Sender
    def __init__(self, kind: _Optional[str] = ..., round: _Optional[int] = ..., ask: _Optional[int] = ..., sender: _Optional[_Union[Sender, _Mapping]] = ...) -> None: ...

class Sender(_message.Message):
    __slots__ = ("site", "kind", "ask")
    SITE_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ASK_FIELD_NUMBER: _ClassVar[int]
    site: str
    kind: str
    ask: int
    def __init__(self, site: _Optional[str] = ..., kind: _Optional[str] = ..., ask: _Optional[int] = ...) -> None: ...

class Part(_message.Message):
    __slots__ = ("name", "size", "digest", "data", "packed")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    name: str
    size: int
    digest: str
    data: bytes
    packed: Packed
    def __init__(self, name: _Optional[str] = ..., size: _Optional[int] = ..., digest: _Optional[str] = ..., data: _Optional[bytes] = ..., packed: _Optional[_Union[Packed, _Mapping]] = ...) -> None: ...

class Packed(_message.Message):
    __slots__ = ("size", "digest")
    SIZE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    size: int
    digest: str
    def __init__(self, size: _Optional[int] = ..., digest: _Optional[str] = ...) -> None: ...

class Upward(_message.Message):
    __slots__ = ("hello", "value", "farewell", "renewed", "result", "done", "batch", "packet", "log", "script_log", "delivered", "piece")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    FAREWELL_FIELD_NUMBER: _ClassVar[int]
    RENEWED_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    PACKET_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    SCRIPT_LOG_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    PIECE_FIELD_NUMBER: _ClassVar[int]
    hello: Hello
    value: Value
    farewell: Farewell
    renewed: Renewed
    result: Announce
    done: Key
    batch: Batch
    packet: Packet
    log: Log
    script_log: ScriptLog
    delivered: Delivered
    piece: bytes
    def __init__(self, hello: _Optional[_Union[Hello, _Mapping]] = ..., value: _Optional[_Union[Value, _Mapping]] = ..., farewell: _Optional[_Union[Farewell, _Mapping]] = ..., renewed: _Optional[_Union[Renewed, _Mapping]] = ..., result: _Optional[_Union[Announce, _Mapping]] = ..., done: _Optional[_Union[Key, _Mapping]] = ..., batch: _Optional[_Union[Batch, _Mapping]] = ..., packet: _Optional[_Union[Packet, _Mapping]] = ..., log: _Optional[_Union[Log, _Mapping]] = ..., script_log: _Optional[_Union[ScriptLog, _Mapping]] = ..., delivered: _Optional[_Union[Delivered, _Mapping]] = ..., piece: _Optional[bytes] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("attempt", "version", "newest_protocol", "oldest_protocol", "introduction", "script_log", "wants_model")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NEWEST_PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    OLDEST_PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    INTRODUCTION_FIELD_NUMBER: _ClassVar[int]
    SCRIPT_LOG_FIELD_NUMBER: _ClassVar[int]
    WANTS_MODEL_FIELD_NUMBER: _ClassVar[int]
    attempt: int
    version: str
    newest_protocol: int
    oldest_protocol: int
    introduction: bytes
    script_log: bool
    wants_model: bool
    def __init__(self, attempt: _Optional[int] = ..., version: _Optional[str] = ..., newest_protocol: _Optional[int] = ..., oldest_protocol: _Optional[int] = ..., introduction: _Optional[bytes] = ..., script_log: _Optional[bool] = ..., wants_model: _Optional[bool] = ...) -> None: ...

class ScriptLog(_message.Message):
    __slots__ = ("process", "number", "node", "dropped", "lines", "last", "stopped")
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    LINES_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    process: str
    number: int
    node: int
    dropped: int
    lines: _containers.RepeatedCompositeFieldContainer[ScriptLine]
    last: bool
    stopped: bool
    def __init__(self, process: _Optional[str] = ..., number: _Optional[int] = ..., node: _Optional[int] = ..., dropped: _Optional[int] = ..., lines: _Optional[_Iterable[_Union[ScriptLine, _Mapping]]] = ..., last: _Optional[bool] = ..., stopped: _Optional[bool] = ...) -> None: ...

class ScriptLine(_message.Message):
    __slots__ = ("text", "age_seconds")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    text: str
    age_seconds: float
    def __init__(self, text: _Optional[str] = ..., age_seconds: _Optional[float] = ...) -> None: ...

class Value(_message.Message):
    __slots__ = ("key", "value", "round", "step", "time")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: float
    round: int
    step: int
    time: float
    def __init__(self, key: _Optional[str] = ..., value: _Optional[float] = ..., round: _Optional[int] = ..., step: _Optional[int] = ..., time: _Optional[float] = ...) -> None: ...

class Log(_message.Message):
    __slots__ = ("process", "first", "values", "warnings", "defect")
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    DEFECT_FIELD_NUMBER: _ClassVar[int]
    process: str
    first: int
    values: _containers.RepeatedCompositeFieldContainer[Value]
    warnings: _containers.RepeatedCompositeFieldContainer[SiteWarning]
    defect: SiteDefect
    def __init__(self, process: _Optional[str] = ..., first: _Optional[int] = ..., values: _Optional[_Iterable[_Union[Value, _Mapping]]] = ..., warnings: _Optional[_Iterable[_Union[SiteWarning, _Mapping]]] = ..., defect: _Optional[_Union[SiteDefect, _Mapping]] = ...) -> None: ...

class SiteDefect(_message.Message):
    __slots__ = ("reason", "message", "names")
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ...) -> None: ...

class SiteWarning(_message.Message):
    __slots__ = ("reason", "message")
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Logged(_message.Message):
    __slots__ = ("values", "warnings")
    VALUES_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    values: int
    warnings: int
    def __init__(self, values: _Optional[int] = ..., warnings: _Optional[int] = ...) -> None: ...

class Renewed(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Farewell(_message.Message):
    __slots__ = ("reason", "message", "final")
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    final: bool
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., final: _Optional[bool] = ...) -> None: ...

class Downward(_message.Message):
    __slots__ = ("task", "cancel", "end", "welcome", "receipt", "relayed", "batch", "packet", "revoked", "logged", "final_model", "key_card", "held_receipt")
    TASK_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    RELAYED_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    PACKET_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    LOGGED_FIELD_NUMBER: _ClassVar[int]
    FINAL_MODEL_FIELD_NUMBER: _ClassVar[int]
    KEY_CARD_FIELD_NUMBER: _ClassVar[int]
    HELD_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    task: Task
    cancel: Cancel
    end: End
    welcome: Welcome
    receipt: Receipt
    relayed: Relayed
    batch: Batch
    packet: Packet
    revoked: Revoked
    logged: Logged
    final_model: FinalModel
    key_card: KeyCard
    held_receipt: Receipt
    def __init__(self, task: _Optional[_Union[Task, _Mapping]] = ..., cancel: _Optional[_Union[Cancel, _Mapping]] = ..., end: _Optional[_Union[End, _Mapping]] = ..., welcome: _Optional[_Union[Welcome, _Mapping]] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ..., relayed: _Optional[_Union[Relayed, _Mapping]] = ..., batch: _Optional[_Union[Batch, _Mapping]] = ..., packet: _Optional[_Union[Packet, _Mapping]] = ..., revoked: _Optional[_Union[Revoked, _Mapping]] = ..., logged: _Optional[_Union[Logged, _Mapping]] = ..., final_model: _Optional[_Union[FinalModel, _Mapping]] = ..., key_card: _Optional[_Union[KeyCard, _Mapping]] = ..., held_receipt: _Optional[_Union[Receipt, _Mapping]] = ...) -> None: ...

class KeyCard(_message.Message):
    __slots__ = ("site", "introduction", "expected_seconds")
    SITE_FIELD_NUMBER: _ClassVar[int]
    INTRODUCTION_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    site: str
    introduction: bytes
    expected_seconds: float
    def __init__(self, site: _Optional[str] = ..., introduction: _Optional[bytes] = ..., expected_seconds: _Optional[float] = ...) -> None: ...

class Revoked(_message.Message):
    __slots__ = ("sites",)
    SITES_FIELD_NUMBER: _ClassVar[int]
    sites: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, sites: _Optional[_Iterable[str]] = ...) -> None: ...

class Receipt(_message.Message):
    __slots__ = ("upload", "verdict")
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    upload: str
    verdict: Verdict
    def __init__(self, upload: _Optional[str] = ..., verdict: _Optional[_Union[Verdict, _Mapping]] = ...) -> None: ...

class Welcome(_message.Message):
    __slots__ = ("version", "protocol")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    version: str
    protocol: int
    def __init__(self, version: _Optional[str] = ..., protocol: _Optional[int] = ...) -> None: ...

class Task(_message.Message):
    __slots__ = ("key", "attempt", "parts", "header", "note", "counted", "exact_buffers", "rounds", "takes_packed", "inline_bytes", "rounds_stochastically")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    EXACT_BUFFERS_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_FIELD_NUMBER: _ClassVar[int]
    TAKES_PACKED_FIELD_NUMBER: _ClassVar[int]
    INLINE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_STOCHASTICALLY_FIELD_NUMBER: _ClassVar[int]
    key: Key
    attempt: int
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    header: str
    note: bool
    counted: int
    exact_buffers: bool
    rounds: int
    takes_packed: bool
    inline_bytes: int
    rounds_stochastically: bool
    def __init__(self, key: _Optional[_Union[Key, _Mapping]] = ..., attempt: _Optional[int] = ..., parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., header: _Optional[str] = ..., note: _Optional[bool] = ..., counted: _Optional[int] = ..., exact_buffers: _Optional[bool] = ..., rounds: _Optional[int] = ..., takes_packed: _Optional[bool] = ..., inline_bytes: _Optional[int] = ..., rounds_stochastically: _Optional[bool] = ...) -> None: ...

class Relayed(_message.Message):
    __slots__ = ("key", "site", "parts", "header", "reason", "message")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SITE_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    key: Key
    site: str
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    header: str
    reason: str
    message: str
    def __init__(self, key: _Optional[_Union[Key, _Mapping]] = ..., site: _Optional[str] = ..., parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., header: _Optional[str] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Packet(_message.Message):
    __slots__ = ("site", "round", "term", "number", "offset", "size", "data")
    SITE_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    site: str
    round: int
    term: int
    number: int
    offset: int
    size: int
    data: bytes
    def __init__(self, site: _Optional[str] = ..., round: _Optional[int] = ..., term: _Optional[int] = ..., number: _Optional[int] = ..., offset: _Optional[int] = ..., size: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class Cancel(_message.Message):
    __slots__ = ("key", "reason", "message")
    KEY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    key: Key
    reason: str
    message: str
    def __init__(self, key: _Optional[_Union[Key, _Mapping]] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class End(_message.Message):
    __slots__ = ("state", "reason", "message", "rounds", "no_model", "tables", "missing_sites")
    STATE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_FIELD_NUMBER: _ClassVar[int]
    NO_MODEL_FIELD_NUMBER: _ClassVar[int]
    TABLES_FIELD_NUMBER: _ClassVar[int]
    MISSING_SITES_FIELD_NUMBER: _ClassVar[int]
    state: str
    reason: str
    message: str
    rounds: int
    no_model: str
    tables: str
    missing_sites: int
    def __init__(self, state: _Optional[str] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., rounds: _Optional[int] = ..., no_model: _Optional[str] = ..., tables: _Optional[str] = ..., missing_sites: _Optional[int] = ...) -> None: ...

class FinalModel(_message.Message):
    __slots__ = ("digest", "size", "held", "description")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    digest: str
    size: int
    held: bool
    description: str
    def __init__(self, digest: _Optional[str] = ..., size: _Optional[int] = ..., held: _Optional[bool] = ..., description: _Optional[str] = ...) -> None: ...

class Delivered(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: str
    def __init__(self, reason: _Optional[str] = ...) -> None: ...

class Wanted(_message.Message):
    __slots__ = ("digest", "start", "stop", "challenge", "deltas")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    STOP_FIELD_NUMBER: _ClassVar[int]
    CHALLENGE_FIELD_NUMBER: _ClassVar[int]
    DELTAS_FIELD_NUMBER: _ClassVar[int]
    digest: str
    start: int
    stop: int
    challenge: str
    deltas: Deltas
    def __init__(self, digest: _Optional[str] = ..., start: _Optional[int] = ..., stop: _Optional[int] = ..., challenge: _Optional[str] = ..., deltas: _Optional[_Union[Deltas, _Mapping]] = ...) -> None: ...

class Deltas(_message.Message):
    __slots__ = ("base", "is_forced")
    BASE_FIELD_NUMBER: _ClassVar[int]
    IS_FORCED_FIELD_NUMBER: _ClassVar[int]
    base: str
    is_forced: bool
    def __init__(self, base: _Optional[str] = ..., is_forced: _Optional[bool] = ...) -> None: ...

class Chunk(_message.Message):
    __slots__ = ("part", "offset", "digest", "data", "is_delta", "has_next")
    PART_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    IS_DELTA_FIELD_NUMBER: _ClassVar[int]
    HAS_NEXT_FIELD_NUMBER: _ClassVar[int]
    part: int
    offset: int
    digest: bytes
    data: bytes
    is_delta: bool
    has_next: bool
    def __init__(self, part: _Optional[int] = ..., offset: _Optional[int] = ..., digest: _Optional[bytes] = ..., data: _Optional[bytes] = ..., is_delta: _Optional[bool] = ..., has_next: _Optional[bool] = ...) -> None: ...

class Frame(_message.Message):
    __slots__ = ("announce", "chunk", "seal", "parallel", "deltas")
    ANNOUNCE_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    SEAL_FIELD_NUMBER: _ClassVar[int]
    PARALLEL_FIELD_NUMBER: _ClassVar[int]
    DELTAS_FIELD_NUMBER: _ClassVar[int]
    announce: Announce
    chunk: Chunk
    seal: Seal
    parallel: bool
    deltas: Deltas
    def __init__(self, announce: _Optional[_Union[Announce, _Mapping]] = ..., chunk: _Optional[_Union[Chunk, _Mapping]] = ..., seal: _Optional[_Union[Seal, _Mapping]] = ..., parallel: _Optional[bool] = ..., deltas: _Optional[_Union[Deltas, _Mapping]] = ...) -> None: ...

class Demand(_message.Message):
    __slots__ = ("upload", "window")
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    WINDOW_FIELD_NUMBER: _ClassVar[int]
    upload: bool
    window: int
    def __init__(self, upload: _Optional[bool] = ..., window: _Optional[int] = ...) -> None: ...

class Grant(_message.Message):
    __slots__ = ("window", "connections", "streams_ranges")
    WINDOW_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    STREAMS_RANGES_FIELD_NUMBER: _ClassVar[int]
    window: int
    connections: int
    streams_ranges: bool
    def __init__(self, window: _Optional[int] = ..., connections: _Optional[int] = ..., streams_ranges: _Optional[bool] = ...) -> None: ...

class Announce(_message.Message):
    __slots__ = ("key", "attempt", "upload", "parts", "header", "declined", "rule", "cause", "skipped", "receipt_may_wait")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    DECLINED_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_MAY_WAIT_FIELD_NUMBER: _ClassVar[int]
    key: Key
    attempt: int
    upload: str
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    header: str
    declined: str
    rule: Rule
    cause: Cause
    skipped: bool
    receipt_may_wait: bool
    def __init__(self, key: _Optional[_Union[Key, _Mapping]] = ..., attempt: _Optional[int] = ..., upload: _Optional[str] = ..., parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., header: _Optional[str] = ..., declined: _Optional[str] = ..., rule: _Optional[_Union[Rule, _Mapping]] = ..., cause: _Optional[_Union[Cause, _Mapping]] = ..., skipped: _Optional[bool] = ..., receipt_may_wait: _Optional[bool] = ...) -> None: ...

class Cause(_message.Message):
    __slots__ = ("reason", "site")
    REASON_FIELD_NUMBER: _ClassVar[int]
    SITE_FIELD_NUMBER: _ClassVar[int]
    reason: str
    site: str
    def __init__(self, reason: _Optional[str] = ..., site: _Optional[str] = ...) -> None: ...

class Rule(_message.Message):
    __slots__ = ("sites", "note", "quorum", "close_at_quorum")
    SITES_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    QUORUM_FIELD_NUMBER: _ClassVar[int]
    CLOSE_AT_QUORUM_FIELD_NUMBER: _ClassVar[int]
    sites: _containers.RepeatedScalarFieldContainer[str]
    note: bool
    quorum: int
    close_at_quorum: bool
    def __init__(self, sites: _Optional[_Iterable[str]] = ..., note: _Optional[bool] = ..., quorum: _Optional[int] = ..., close_at_quorum: _Optional[bool] = ...) -> None: ...

class Seal(_message.Message):
    __slots__ = ("digests",)
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    digests: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, digests: _Optional[_Iterable[str]] = ...) -> None: ...

class Reply(_message.Message):
    __slots__ = ("want", "verdict", "ack")
    WANT_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    want: Want
    verdict: Verdict
    ack: Ack
    def __init__(self, want: _Optional[_Union[Want, _Mapping]] = ..., verdict: _Optional[_Union[Verdict, _Mapping]] = ..., ack: _Optional[_Union[Ack, _Mapping]] = ...) -> None: ...

class Want(_message.Message):
    __slots__ = ("ranges", "window", "takes_deltas")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    WINDOW_FIELD_NUMBER: _ClassVar[int]
    TAKES_DELTAS_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[Range]
    window: int
    takes_deltas: bool
    def __init__(self, ranges: _Optional[_Iterable[_Union[Range, _Mapping]]] = ..., window: _Optional[int] = ..., takes_deltas: _Optional[bool] = ...) -> None: ...

class Range(_message.Message):
    __slots__ = ("part", "start", "stop")
    PART_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    STOP_FIELD_NUMBER: _ClassVar[int]
    part: int
    start: int
    stop: int
    def __init__(self, part: _Optional[int] = ..., start: _Optional[int] = ..., stop: _Optional[int] = ...) -> None: ...

class Ack(_message.Message):
    __slots__ = ("chunks", "window")
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    WINDOW_FIELD_NUMBER: _ClassVar[int]
    chunks: int
    window: int
    def __init__(self, chunks: _Optional[int] = ..., window: _Optional[int] = ...) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("accepted", "reason", "message")
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    accepted: bool
    reason: str
    message: str
    def __init__(self, accepted: _Optional[bool] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Batch(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[Item]
    def __init__(self, items: _Optional[_Iterable[_Union[Item, _Mapping]]] = ...) -> None: ...

class Item(_message.Message):
    __slots__ = ("id", "site", "aggregator", "opened", "event", "closed", "sent", "received", "download", "announced", "stored", "answer", "order", "lost", "revoked")
    ID_FIELD_NUMBER: _ClassVar[int]
    SITE_FIELD_NUMBER: _ClassVar[int]
    AGGREGATOR_FIELD_NUMBER: _ClassVar[int]
    OPENED_FIELD_NUMBER: _ClassVar[int]
    EVENT_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    DOWNLOAD_FIELD_NUMBER: _ClassVar[int]
    ANNOUNCED_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    id: str
    site: str
    aggregator: int
    opened: bool
    event: bytes
    closed: Closed
    sent: Moved
    received: Moved
    download: str
    announced: Announce
    stored: Stored
    answer: Answer
    order: Order
    lost: Order
    revoked: Revoked
    def __init__(self, id: _Optional[str] = ..., site: _Optional[str] = ..., aggregator: _Optional[int] = ..., opened: _Optional[bool] = ..., event: _Optional[bytes] = ..., closed: _Optional[_Union[Closed, _Mapping]] = ..., sent: _Optional[_Union[Moved, _Mapping]] = ..., received: _Optional[_Union[Moved, _Mapping]] = ..., download: _Optional[str] = ..., announced: _Optional[_Union[Announce, _Mapping]] = ..., stored: _Optional[_Union[Stored, _Mapping]] = ..., answer: _Optional[_Union[Answer, _Mapping]] = ..., order: _Optional[_Union[Order, _Mapping]] = ..., lost: _Optional[_Union[Order, _Mapping]] = ..., revoked: _Optional[_Union[Revoked, _Mapping]] = ...) -> None: ...

class Closed(_message.Message):
    __slots__ = ("refused", "broken")
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    BROKEN_FIELD_NUMBER: _ClassVar[int]
    refused: str
    broken: str
    def __init__(self, refused: _Optional[str] = ..., broken: _Optional[str] = ...) -> None: ...

class Moved(_message.Message):
    __slots__ = ("size", "done", "total", "saved")
    SIZE_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SAVED_FIELD_NUMBER: _ClassVar[int]
    size: int
    done: int
    total: int
    saved: int
    def __init__(self, size: _Optional[int] = ..., done: _Optional[int] = ..., total: _Optional[int] = ..., saved: _Optional[int] = ...) -> None: ...

class Stored(_message.Message):
    __slots__ = ("announce", "shapes", "refusal")
    ANNOUNCE_FIELD_NUMBER: _ClassVar[int]
    SHAPES_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    announce: Announce
    shapes: _containers.RepeatedScalarFieldContainer[str]
    refusal: Verdict
    def __init__(self, announce: _Optional[_Union[Announce, _Mapping]] = ..., shapes: _Optional[_Iterable[str]] = ..., refusal: _Optional[_Union[Verdict, _Mapping]] = ...) -> None: ...

class Answer(_message.Message):
    __slots__ = ("retry", "verdict", "parts", "round")
    RETRY_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    retry: str
    verdict: Verdict
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    round: int
    def __init__(self, retry: _Optional[str] = ..., verdict: _Optional[_Union[Verdict, _Mapping]] = ..., parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., round: _Optional[int] = ...) -> None: ...

class Order(_message.Message):
    __slots__ = ("key", "part", "terms", "verbatim", "weights", "first", "total")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    VERBATIM_FIELD_NUMBER: _ClassVar[int]
    WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    key: Key
    part: str
    terms: _containers.RepeatedCompositeFieldContainer[Term]
    verbatim: bool
    weights: Part
    first: Part
    total: Part
    def __init__(self, key: _Optional[_Union[Key, _Mapping]] = ..., part: _Optional[str] = ..., terms: _Optional[_Iterable[_Union[Term, _Mapping]]] = ..., verbatim: _Optional[bool] = ..., weights: _Optional[_Union[Part, _Mapping]] = ..., first: _Optional[_Union[Part, _Mapping]] = ..., total: _Optional[_Union[Part, _Mapping]] = ...) -> None: ...

class Term(_message.Message):
    __slots__ = ("site", "upload", "digest", "share")
    SITE_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    site: str
    upload: str
    digest: str
    share: float
    def __init__(self, site: _Optional[str] = ..., upload: _Optional[str] = ..., digest: _Optional[str] = ..., share: _Optional[float] = ...) -> None: ...
