"""All parsers as functions of bytes. Each returns or raises its documented errors, with bounded memory."""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import io
import json
import tempfile
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import numpy as np
from cryptography.hazmat.primitives.asymmetric import ec
from google.protobuf.message import DecodeError
from jwt import get_algorithm_by_name
from jwt.utils import base64url_encode

from fedjob.api import PolicySpec
from fedjob.api.config import Masking, ServerConfig, SiteConfig, read_server, read_site
from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.api.v1alpha1.submitter import Issuer
from fedjob.base.text.retry_after import retry_after_seconds
from fedjob.cli.audit import views as audit_views
from fedjob.cli.new.naming import renamed
from fedjob.cli.sign import token_in
from fedjob.client.link import validation
from fedjob.client.peers import envelopes
from fedjob.client.peers.identity import OwnKey, verified
from fedjob.client.script_log.lines import Lines
from fedjob.client.script_log.masks import Masks
from fedjob.cluster.errors import ClusterError
from fedjob.cluster.sites import audit_files as audit_files
from fedjob.cluster.sites.output_files import Unpacker
from fedjob.errors import (
    CodecError,
    ConfigError,
    ExportError,
    FedJobError,
    IdentityError,
    RemoteProtocolError,
    StateError,
    TransportError,
)
from fedjob.jobfile import JobFileError, loads
from fedjob.jobfile.resources import policy_in
from fedjob.model.header import Header, read_header
from fedjob.privacy.differential_privacy import spending
from fedjob.privacy.secure_aggregation import roster
from fedjob.privacy.secure_aggregation.fixed_point import Scale
from fedjob.privacy.secure_aggregation.server.summing import read_shares
from fedjob.results.export import replies
from fedjob.results.trackers import marks, names, points
from fedjob.results.trackers.source import Tail
from fedjob.server.state import attempts
from fedjob.server.state.journal import Journal
from fedjob.sidecar.config import credential
from fedjob.telemetry import script_log, site_record, tracker_condition
from fedjob.telemetry.records import LoggedValue, RoundRecord, Status, read_history, read_metrics, read_status, to_json
from fedjob.tensors.safetensors import Decoder, Layout, flatten, header_length, parse
from fedjob.tensors.tree import LazyTree
from fedjob.transport.objects import deltas, model_file
from fedjob.transport.objects.adapter_files import CONFIG_FILE, WEIGHTS_FILE
from fedjob.transport.objects.chunks import ChunkTable
from fedjob.transport.objects.tensor_file import TensorFile
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.frames import read_chunk, read_frame
from fedjob.trust.audit import chain, verification
from fedjob.trust.audit.logs import Logs
from fedjob.trust.policy import budgets, signing, tokens
from fedjob.trust.policy.checks import problems
from fedjob.trust.security import cards, certificates
from fedjob.trust.security.sealing import Route, Untrusted, seal, unseal
from fedjob.workflows.decentralized import origin
from fedjob_operator import destinations
from fedjob_operator.controllers.audit import segments, tail
from fedjob_operator.controllers.audit.news import News
from fedjob_operator.kube import site_key
from fedjob_operator.resources import ledger
from harness.policies import checking, decided

NOW = datetime(2030, 1, 1, tzinfo=UTC)
AUTHORITY = certificates.create_authority("c0ffee", now=NOW, lifetime=timedelta(hours=1))
GOOD = certificates.issue(AUTHORITY, AUTHORITY.site("a"), now=NOW, lifetime=timedelta(hours=1))


@dataclass(frozen=True)
class Parser:
    """A parser. refusals: its documented errors. seeds: valid inputs, the initial corpus."""

    read: Callable[[bytes], object]
    refusals: tuple[type[Exception], ...]
    seeds: tuple[bytes, ...]

    def __call__(self, data: bytes) -> None:
        """Parse the data. Raises only undocumented errors."""
        with contextlib.suppress(*self.refusals):
            self.read(data)


def _tensors(data: bytes) -> object:
    parse(data[: header_length(data)])
    inflow = Decoder(size=len(data))
    inflow.write(data[:20])
    inflow.write(data[20:])
    return inflow.tree()


def _spending(data: bytes) -> object:
    return spending.decoded(spending._with_checksum(data))


def _downward(data: bytes) -> object:
    """Validate an event of the control stream as a site does."""
    event = validation.validate_task(wire.Downward.FromString(data))
    return [ChunkTable(part.size).count for part in event.task.parts if part.size < 1 << 40]


def _of_file(read: Callable[[Path], object]) -> Callable[[bytes], object]:
    def of_bytes(data: bytes) -> object:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / "file"
            path.write_bytes(data)
            return read(path)

    return of_bytes


def _model_file(path: Path) -> None:
    path = path.rename(path.with_name(WEIGHTS_FILE))
    layout = model_file.layout_of(path)
    model_file.first_diverged(TensorFile(path, layout, "", b""), list(layout.by_name))
    path.with_name(CONFIG_FILE).write_bytes(layout.header[8:])
    model_file.adapter_config(path)


def _script_output(data: bytes) -> None:
    lines, masks = Lines(), Masks(["hunter22"])
    for piece in (data[: len(data) // 2], data[len(data) // 2 :]):
        lines.add(1, piece, 0.0)
    kept, *_ = script_log.newest(lines.take(0.0, last=True)[0], lambda line: masks.text(line.data), 4096)
    assert all(text.isprintable() and "hunter22" not in text for _, text in kept)


def _tracked(path: Path) -> object:
    """Read a file as each of those that a tracker follows."""
    rounds, logged = points.RoundPoints(names.for_mlflow), points.LoggedPoints(names.for_wandb)
    return (
        [point for record in Tail(path, RoundRecord).read(final=True) for point in rounds.of(record)],
        [point for value in Tail(path, LoggedValue).read(final=True) for point in logged.of(value)],
    )


def _journal(data: bytes) -> object:
    """Read lines as a journal, with valid checksums."""
    with tempfile.TemporaryDirectory() as folder:
        lines = (f"{zlib.crc32(line):08x} ".encode() + line + b"\n" for line in data.split(b"\n"))
        (Path(folder) / "journal.jsonl").write_bytes(b"".join(lines))
        Journal(Path(folder)).close()
    return None


def _audit_log(data: bytes) -> object:
    logs = Logs()
    audit_files.read_stream(logs, "file", io.BytesIO(data), stored=False)
    chain.last_head(data.decode("utf-8", "replace"))
    return audit_views.entries_text(logs.entries()), audit_views.chains_text(verification.verify(logs))


def _audit_entry(data: bytes) -> object:
    """Read an entry with a valid hash, as anyone can make one."""
    document = chain.decoded(data)
    if isinstance(document, dict):
        document.pop("hash", None)
        with contextlib.suppress(RecursionError):
            canonical = json.dumps(document, sort_keys=True, separators=(",", ":")).encode()
            data = json.dumps({**document, "hash": hashlib.sha256(canonical).hexdigest()}).encode()
    return chain.read(data), _audit_log(data)


def _audit_segment(data: bytes) -> object:
    recorded, _, text = data.decode("utf-8", "replace").partition("\0")
    metadata = {"name": "fj-audit-000001", "uid": "u", "resourceVersion": "1"}
    last = segments.read({"metadata": metadata, "data": {"entries.jsonl": text, "recorded.json": recorded}}, "c")
    end = tail.Tail(last)
    draft = end.draft()
    for deletion in end.find_deletions(()):
        draft.add_sighting(NOW, deletion)
    return segments.manifest("a", end.finish(draft))


def _ledger(data: bytes) -> object:
    """Read a ledger and add up its charges, then do so with the text as the facts of an intact entry."""
    text, metadata = data.decode("utf-8", "replace"), {"uid": "u", "resourceVersion": "1"}
    found = [
        ledger.read(
            {"metadata": metadata, "data": {"entries.jsonl": text}}, ledger.count_in({"data": {"entries": text}})
        )
    ]
    with contextlib.suppress(chain.InvalidEntry, ValueError):
        if isinstance(facts := chain.decoded(text), dict):
            made = ledger.extended("a", ledger.Ledger(), NOW, ledger.CHARGE, facts)
            found.append(ledger.read(made | {"metadata": metadata}, 0))
    return [budgets.spent(PolicySpec(), PrivacyBudget(name="b", epsilon=1), each.charges) for each in found]


def _certificate(data: bytes) -> object:
    return certificates.problems(certificates.Credentials(GOOD.key_pem, data, GOOD.ca_pem), NOW, AUTHORITY.site("a"))


def _check(data: bytes) -> object:
    """Validate and evaluate an expression; errors are results."""
    policy = {"rules": [checking(data.decode("utf-8", "replace")[:2048] or " ")]}
    return list(problems(PolicySpec.model_validate(policy))), decided(policy)


def _token(token: str, jwks: str = "") -> object:
    issuer = Issuer.model_construct(name="a", issuer="i", audience="a", jwks=jwks or _JWKS)
    claims = tokens.verified(token, issuer)
    tokens.check_times(claims, NOW, NOW)
    return claims


def _signed(data: bytes) -> object:
    """Read a header and claims, on a line each, as a token with a valid signature."""
    text = b".".join(map(base64url_encode, data.partition(b"\n")[::2]))
    signature = get_algorithm_by_name("ES256").sign(text, _SIGNER.private)
    return _token((text + b"." + base64url_encode(signature)).decode())


_OWN, _OTHER = (OwnKey(key, cards.unsigned(site, "c0ffee", key)) for site, key in (("b", b"b" * 32), ("a", b"a" * 32)))
_ROUTE = Route(_OTHER.card, _OWN.card, ("file",))
_SITE_B = SiteConfig.model_construct(uid="c0ffee", trust_domain=AUTHORITY.site("a").trust_domain)
_SIGNED = cards.signed(_OTHER.card, "terms", ec.generate_private_key(ec.SECP256R1()))


def _introduction(data: bytes) -> object:
    return verified(data, "a", _OWN.card, _SITE_B, GOOD.ca_pem, NOW)


_FROZEN = roster.Frozen("1" * 64, "2" * 64, _OWN.card.key, "", (0,))
_MEMBERS = tuple(roster.Member(key.card.site, _FROZEN.update, key.card.key, 1.0) for key in (_OTHER, _OWN))
_ROSTER = roster.Roster("c0ffee", 0, ("a", "b"), 2, _FROZEN.model, _MEMBERS, (Scale("w", 1, 32, 0),))


def _roster(data: bytes) -> object:
    found = roster.read(roster.Roster, data)
    why = roster.objection(found, "b", "c0ffee", "ab", Masking(threshold=2, least_sites=2), 1)
    return why or roster.objection_to_mask(found, "b", _FROZEN, 1.0, {"w": 1}) or found.digest


def _envelope_content(data: bytes) -> object:
    return envelopes.read_content(lambda start, stop: data[start:stop], len(data)).trees()


def _content() -> bytes:
    contents = json.dumps([Header().to_json(), {"params": len(_tree())}]).encode()
    return len(contents).to_bytes(4) + contents + _tree()


_RECORD = site_record.SiteRecord(2, 30, 40, 2, "0" * 64, "DiskFull")
_SCRAPE = (
    b'fedjob_client_job_rounds_total{site="a"} 2.0\nfedjob_client_job_bytes_total{direction="up",site="a"} 1e+09\n'
)


def _site_record(data: bytes) -> object:
    text = data.decode("utf-8", "replace")
    return site_record.of_json(data), site_record.of_message(text), site_record.of_scrape(text)


def _output_files(data: bytes) -> object:
    with tempfile.TemporaryDirectory() as folder:
        (top := Path(folder) / "top").mkdir()
        with contextlib.closing(Unpacker(top, 1 << 20)) as files:
            files.take(data)
        assert list(Path(folder).iterdir()) == [top]
        return files.skipped


def _origin(data: bytes) -> object:
    found = origin.origin_of(LazyTree(Layout((), origin=data.decode("utf-8", "replace")), None))
    return found and origin.objection_to_mean({"a": found}, {"a": 1.0}, "Examples", 1)


def _line(record: object) -> bytes:
    return json.dumps(to_json(record)).encode() + b"\n"


def _server() -> bytes:
    here, job = Path("/a"), loads(_JOB.decode())
    config = ServerConfig(job=job, uid="a", attempt=1, trust_domain="d", listen=":1", tls=here, run=here, state=here)
    return config.model_dump_json(by_alias=True).encode()


def _attempt(path: Path) -> object:
    return attempts.read(path.rename(path.with_name(attempts.FILE)).parent)


def _attempt_record() -> bytes:
    job = loads(_JOB.decode()).model_dump(mode="json", by_alias=True, exclude_defaults=True)
    return json.dumps({"attempt": 1, "job": job, "workflowCode": "", "scripts": "", "beganAgain": False}).encode()


def _site() -> bytes:
    here = Path("/a")
    config = SiteConfig(job="j", uid="a", attempt=1, trust_domain="d", site="a", sites=("a",), workflow={"type": "FedAvg"}, params_type="FULL",
                        server=":1", server_name="s", tls=here, work=here, server_lost_seconds=1.0)  # fmt: skip
    return config.model_dump_json(by_alias=True).encode()


def _tree() -> bytes:
    tree = {"w": np.ones((2, 3), np.float32), "n": [1, 2.5, None], "b": np.ones(5, np.int8)}
    return bytes(flatten(tree).read(0, 1 << 20))


def _read_base(offset: int, size: int) -> bytes:
    return bytes(range(256))[offset : offset + size]


def _decode_delta(data: bytes) -> None:
    assert len(deltas.decode(data, 1280, _read_base)) == 1280


_DELTA = deltas.encode(bytes(range(256)) + bytes(1024), [deltas.Run(256, 2, 0), deltas.Run(1024, 4)], _read_base)
_CHUNK = wire.Chunk(part=1, offset=1 << 20, digest=b"d" * 16, data=b"data" * 10)
_TASK = wire.Task(key=wire.Key(kind="Train", round=1), parts=[wire.Part(name="params", size=10, digest="0" * 64)])
_JOB = (Path(__file__).parents[2] / "unit" / "jobfile" / "ten-lines.yaml").read_bytes()
_EXPRESSION = rb"""job.sites.all(s, s.matches('^\\w+$') || s + "a" in {'b': [1.5, -2]}) ? !has(data.name) : 1 % 2 < 3"""
_RULES = b"rules: [{name: a, images: [{repository: b}], checks: [{expression: 'true', message: m}]}]"
_POLICIES = (
    b"kind: Role\n---\napiVersion: fedjob.dev/v1alpha1\nkind: SitePolicy\nmetadata: {name: default}\nspec:\n  "
    + _RULES,
    b"data: [{name: a, claim: b}]\npolicy:\n  " + _RULES,
)
_PEM = signing.new_key()
_SIGNER = signing.read_key(_PEM)
_JWKS = json.dumps({"keys": [{**_SIGNER.jwk, "use": "sig", "alg": "ES256"}]})
_CLAIMS = {"iss": "i", "aud": ["a"], "sub": "s", "exp": 2**33, "nbf": 1, "nonce": "n"}
_TOKEN = _SIGNER.token(_CLAIMS)

_AUDITED = segments.read(None, "operator/a/1").extended(NOW, [News("anchor", {"head": {"seq": 1}}), News("end", {})])
_CHARGE = dict.fromkeys(("budget", "job", "namespace", "uid", "digest", "claim", "mounts"), "b")
_CHARGE |= {"unit": "Site", "noiseMultiplier": 1.5, "sampleRate": 1, "steps": 10}
_LEDGER = ledger.extended("a", ledger.Ledger(), NOW, ledger.CHARGE, _CHARGE)["data"]["entries.jsonl"]

_DESTINATION = {"name": "a", "type": "MLflow", "address": "https://a:1/b", "namespaces": ["*"]}
_DESTINATION |= {"egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}], "ports": [{"port": 1}]}]}

PARSERS = {
    "destinations": Parser(
        lambda data: destinations.tracking(data.decode("utf-8", "replace")),
        (ValueError,),
        (json.dumps({"destinations": [_DESTINATION]}).encode(),),
    ),
    "tracker-credential": Parser(credential, (ValueError,), (b"\xef\xbb\xbftoken\r\n",)),
    "tracker-condition": Parser(_of_file(tracker_condition.read), (), (b'{"type":"Tracking","reason":"Sending"}',)),
    "ledger": Parser(_ledger, (), (_LEDGER.encode(), json.dumps(_CHARGE).encode())),
    "token": Parser(lambda data: _token(token_in(data)), (tokens.InvalidToken,), (_TOKEN.encode(),)),
    "claims": Parser(_signed, (tokens.InvalidToken,), (b'{"alg":"ES256"}\n' + json.dumps(_CLAIMS).encode(),)),
    "jwks": Parser(
        lambda data: _token(_TOKEN, data.decode("utf-8", "replace")), (tokens.InvalidToken,), (_JWKS.encode(),)
    ),
    "signing-key": Parser(lambda data: signing.read_key(data).jwk, (ValueError,), (_PEM,)),
    "audit-log": Parser(_audit_log, (), (_AUDITED.text.encode(), gzip.compress(_AUDITED.text.encode()))),
    "audit-entry": Parser(_audit_entry, (chain.InvalidEntry,), (_AUDITED.text.splitlines()[0].encode(),)),
    "audit-segment": Parser(_audit_segment, (), (b'{"runs":{"a":{"run":1}}}\0' + _AUDITED.text.encode(),)),
    "delta": Parser(_decode_delta, (CodecError,), (_DELTA,)),
    "chunk": Parser(read_chunk, (TransportError,), (_CHUNK.SerializeToString(),)),
    "frame": Parser(read_frame, (TransportError,), (wire.Frame(chunk=_CHUNK).SerializeToString(), b"\x0a\x00")),
    "event": Parser(_downward, (RemoteProtocolError, DecodeError), (wire.Downward(task=_TASK).SerializeToString(),)),
    "model-file": Parser(_of_file(_model_file), (ConfigError,), (_tree(),)),
    "tensors": Parser(_tensors, (CodecError,), (_tree(),)),
    "header": Parser(lambda data: read_header(data.decode("utf-8", "replace")), (), (Header().to_json().encode(),)),
    "job": Parser(lambda data: loads(data.decode("utf-8", "replace")), (JobFileError,), (_JOB,)),
    "template": Parser(
        lambda data: renamed(data.decode("utf-8", "replace"), "job.yaml", "no"), (JobFileError,), (_JOB,)
    ),
    "history": Parser(
        _of_file(read_history), (ValueError,), (_line(RoundRecord(3, contributors=("a",), metrics={"m": 1.0})),)
    ),
    "metrics": Parser(_of_file(read_metrics), (ValueError,), (_line(LoggedValue("a", 1, 2, "k", 0.5)),)),
    "tracked-lines": Parser(
        _of_file(_tracked),
        (StateError,),
        (_line(LoggedValue("a", 1, 2, "k", 0.5)), _line(RoundRecord(3, metrics={"m": 1.0}))),
    ),
    "script-output": Parser(_script_output, (), (b"a\r\x1b[31mb\x1b[A\nhunter22\n\xff",)),
    "script-secret": Parser(
        lambda data: Masks([data.decode(errors="surrogateescape")]).text(data),
        (),
        (b'{"url": "https://a:hunter%2022@b", "key": "one\\ntwo"}',),
    ),
    "script-logs": Parser(
        lambda data: list(script_log.compacted(script_log.records(io.BytesIO(data)), 32)),
        (),
        (b"1\ta\t0\t40\t0\tloading\n2\ta\t1\t40\t7\t\n",),
    ),
    "tracker-mark": Parser(lambda data: marks.read_mark(data.decode("utf-8", "replace")), (), (b"12 1700000000000",)),
    "status": Parser(_of_file(read_status), (ValueError,), (_line(Status()),)),
    "server-configuration": Parser(_of_file(read_server), (ConfigError,), (_server(),)),
    "site-configuration": Parser(_of_file(lambda path: read_site(str(path))), (ConfigError,), (_site(),)),
    "check": Parser(_check, (), (_EXPRESSION,)),
    "policy": Parser(lambda data: policy_in(data.decode("utf-8", "replace"), "a.yaml"), (JobFileError,), _POLICIES),
    "sealed": Parser(lambda data: unseal(bytes(32), _ROUTE, data), (Untrusted,), (seal(bytes(32), _ROUTE, b"data"),)),
    "key-card": Parser(
        lambda data: cards.read(data.decode("utf-8", "replace")).signed_by(),
        (IdentityError,),
        (_SIGNED.to_json().encode(),),
    ),
    "introduction": Parser(_introduction, (Untrusted,), (_OTHER.introduction(GOOD),)),
    "roster": Parser(_roster, (ValueError,), (roster.to_json(_ROSTER),)),
    "frozen-update": Parser(lambda data: roster.read(roster.Frozen, data), (ValueError,), (roster.to_json(_FROZEN),)),
    "shares": Parser(read_shares, (ValueError,), (b'{"a": "00ff"}',)),
    "envelope-content": Parser(_envelope_content, (CodecError,), (_content(),)),
    "retry-after": Parser(
        lambda data: retry_after_seconds(data.decode("latin-1"), NOW),
        (),
        (b"120", b"Tue, 01 Jan 2030 00:01:00 GMT"),
    ),
    "location": Parser(
        lambda data: replies.host_of(replies.resolved("https://registry.example.com/v2/", data.decode("latin-1"))),
        (ExportError,),
        (b"https://[::1]:5000/v2/m/blobs/uploads/1?state=2", b"../uploads/1"),
    ),
    "site-record": Parser(_site_record, (), (_RECORD.line().encode(), json.dumps(_RECORD.to_dict()).encode(), _SCRAPE)),
    "output-files": Parser(_output_files, (ClusterError,), (b'{"path":["a"]}\n{"path":["a","b"],"size":2}\nhi{}\n',)),
    "origin": Parser(_origin, (), (b'["a", "Train", 0, "", 1.0, 1, true]',)),
    "spending": Parser(_spending, (ValueError,), (b'{"mechanisms":[[1.5,0.1,3]],"trainings":1,"next_round":1}',)),
    "attempt": Parser(_of_file(_attempt), (), (_attempt_record(),)),
    "journal": Parser(_journal, (StateError,), (b'{"event":"opened","at":0.0,"version":1}',)),
    "certificate": Parser(_certificate, (FedJobError,), (GOOD.cert_pem,)),
    "site-key": Parser(lambda data: site_key.parse(site_key.KEY, data), (site_key.NoSiteKeyError,), (GOOD.key_pem,)),
}
