"""`fedjob export` to a real S3 server on the loopback."""

from __future__ import annotations

import hashlib
import itertools
import os
import random
import sys
import tracemalloc
from dataclasses import replace
from unittest.mock import patch

import pytest
from typer.testing import CliRunner

from fedjob.cli.commands import app
from fedjob.errors import ConfigError
from fedjob.local.ports import reserve_port
from fedjob.results import export as package
from fedjob.results.export import s3
from fedjob.results.export.contents import Contents
from fedjob.results.export.source import read_lineage
from fedjob.results.export.target import S3Target, parse_target
from harness import object_store, releases

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]  # the first run installs the server

LARGE_BYTES = 17 << 20  # three parts
_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with object_store.object_store(tmp_path_factory.mktemp("s3")) as address:
        yield address


@pytest.fixture(autouse=True)
def environment(url, tmp_path):
    """An environment without the user's credentials, proxies and endpoints."""
    with patch.dict(os.environ, {"HOME": str(tmp_path), **object_store.environment(url)}, clear=True):
        yield


class Prefix:
    """A new prefix of the server's bucket."""

    def __init__(self, url):
        self.client = object_store.connect(url)
        self.target = S3Target(object_store.BUCKET, f"study {next(_NUMBERS)}/v1")

    def read(self):
        """Return its objects by name."""
        bucket, start = self.target.bucket, self.target.key("")
        keys = (each["Key"] for each in self.client.list_objects_v2(Bucket=bucket, Prefix=start).get("Contents", ()))
        return {key.removeprefix(start): self.client.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}

    def put(self, name, content):
        """Write an object, as another program does."""
        self.client.put_object(Bucket=self.target.bucket, Key=self.target.key(name), Body=content)

    def count_open_uploads(self):
        """Return the number of its multipart uploads that have neither completed nor been aborted."""
        found = self.client.list_multipart_uploads(Bucket=self.target.bucket).get("Uploads", ())
        return sum(each["Key"].startswith(self.target.key("")) for each in found)


@pytest.fixture
def prefix(url):
    return Prefix(url)


@pytest.fixture
def run(tmp_path):
    return releases.restore(releases.LATEST, "finished", tmp_path / "stored")


def export(*arguments, code=0):
    """Run the command. Return its output, or its error if it is to fail."""
    done = CliRunner().invoke(app, ["export", *map(str, arguments)], catch_exceptions=False)
    assert done.exit_code == code, done.output
    assert object_store.SECRET not in done.output
    return done.stderr.splitlines()[-1] if code else done.stdout.strip()


def with_model(run, model, others=None):
    """Return the export of a run with another file as its model."""
    lineage = read_lineage(run, lambda *_: None)
    with model.open("rb") as file:
        described = replace(lineage.model, sha256=hashlib.file_digest(file, "sha256").hexdigest())
    described = replace(described, size_bytes=model.stat().st_size)
    return Contents(model, others or {}, replace(lineage, model=described))


def test_a_prefix_gets_the_files_of_a_directory_and_keeps_a_completed_card(run, prefix, tmp_path):
    export(run, tmp_path / "model")
    files = {path.name: path.read_bytes() for path in (tmp_path / "model").iterdir()}
    assert export(run, f"{prefix.target.url}/") == prefix.target.url
    assert prefix.read() == files

    files["README.md"] += b"Completed by a person.\n"
    prefix.put("README.md", files["README.md"])
    export(run, prefix.target.url)
    assert prefix.read() == files


@pytest.mark.parametrize("name", ["model.safetensors", "lineage.json", "README.md", "adapter_config.json"])
def test_nothing_is_written_beside_a_file_of_another_model(run, prefix, name):
    prefix.put(name, b"theirs")
    assert f"{prefix.target.url}/{name} exists" in export(run, prefix.target.url, code=2)
    assert prefix.read() == {name: b"theirs"}


@pytest.mark.parametrize("size_bytes", [10, LARGE_BYTES], ids=["one request", "in parts"])
def test_an_object_that_appears_during_the_upload_is_not_replaced(run, prefix, tmp_path, size_bytes):
    class Overtaken(s3.Bucket):
        def add(self, name, *rest):
            prefix.put(name, b"theirs")
            super().add(name, *rest)

    (tmp_path / "large").write_bytes(bytes(size_bytes))
    with pytest.raises(ConfigError, match="written by another export meanwhile"):
        s3.write(Overtaken(prefix.target), with_model(run, tmp_path / "large"), None, print, keep_card=True)
    assert prefix.read() == {"model.safetensors": b"theirs"}
    assert not prefix.count_open_uploads()


def test_an_interrupted_export_has_no_model_and_no_lineage_and_its_repetition_sends_the_rest(run, prefix, tmp_path):
    model = random.Random(7).randbytes(LARGE_BYTES)
    (tmp_path / "large").write_bytes(model)
    (tmp_path / "config.json").write_bytes(b"{}")
    contents = with_model(run, tmp_path / "large", {"config.json": tmp_path / "config.json"})

    def interrupt(sent_bytes, _total_bytes):
        if sent_bytes > LARGE_BYTES // 2:
            raise RuntimeError("interrupted")

    with pytest.raises(RuntimeError, match="interrupted"):
        s3.write(s3.Bucket(prefix.target), contents, None, interrupt, keep_card=True)
    assert prefix.read() == {"config.json": b"{}"}
    assert not prefix.count_open_uploads()

    told = []
    s3.write(s3.Bucket(prefix.target), contents, None, lambda *counts: told.append(counts), keep_card=True)
    lineage = contents.lineage.document().encode()
    assert prefix.read() == {"config.json": b"{}", "model.safetensors": model, "lineage.json": lineage}
    assert told[-1] == (LARGE_BYTES + len(lineage),) * 2


def test_weights_follow_the_files_that_they_need(run, prefix, tmp_path):
    order = ["tokenizer.json", "base/model.safetensors", "adapter_model.safetensors"]
    added = []

    class Recording(s3.Bucket):
        def add(self, name, *rest):
            added.append(name)
            super().add(name, *rest)

    (tmp_path / "any").write_bytes(b"any")
    contents = with_model(run, tmp_path / "any", dict.fromkeys(sorted(order), tmp_path / "any"))
    s3.write(Recording(prefix.target), contents, b"card", print, keep_card=True)
    assert added == [*order, "model.safetensors", "README.md", "lineage.json"]


@pytest.mark.nightly
def test_a_large_model_is_streamed(run, prefix, tmp_path):
    with (tmp_path / "large").open("wb") as file:
        file.truncate(768 << 20)
    contents, bucket = with_model(run, tmp_path / "large"), s3.Bucket(prefix.target)
    tracemalloc.start()
    try:
        s3.write(bucket, contents, None, lambda *_: None, keep_card=True)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 160 << 20
    assert bucket.find_digest("model.safetensors") == contents.lineage.model.sha256


@pytest.mark.parametrize(
    ("variables", "code", "error"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "wrong"}, 3, "rejects the credentials (SignatureDoesNotMatch)"),
        ({"AWS_ACCESS_KEY_ID": "stranger"}, 3, "rejects the credentials (InvalidAccessKeyId)"),
        ({"AWS_ACCESS_KEY_ID": object_store.READER_KEY}, 3, "use credentials with s3:ListBucket"),
        ({"AWS_ACCESS_KEY_ID": ""}, 2, "no credentials for S3"),
        ({"AWS_PROFILE": "missing"}, 2, "(missing) could not be found"),
        ({"AWS_ENDPOINT_URL": "127.0.0.1"}, 2, "AWS_ENDPOINT_URL or the region is invalid"),
    ],
)
def test_a_wrong_setting_gets_one_line(run, prefix, variables, code, error):
    os.environ.update(variables)
    assert error in export(run, prefix.target.url, code=code)
    assert prefix.read() == {}


def test_a_missing_bucket_or_server_shows_before_a_job_is_downloaded():
    assert "has no bucket missing" in export("digits", "s3://missing/v1", "--kubeconfig", os.devnull, code=3)
    os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{reserve_port()}"
    assert "no connection to 127.0.0.1:" in export("digits", "s3://missing/v1", "--kubeconfig", os.devnull, code=3)


def test_a_missing_library_names_its_extra(run, prefix, monkeypatch):
    monkeypatch.delattr(package, "s3")
    monkeypatch.delitem(sys.modules, s3.__name__)
    monkeypatch.setitem(sys.modules, "boto3", None)
    assert "pip install 'fedjob[s3]'" in export(run, prefix.target.url, code=2)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("s3://", "s3://BUCKET/PREFIX"),
        ("s3://key:se/cret@models/v1", "no digest, alias or credentials"),
        *((f"s3://models/{prefix}", "prefix") for prefix in ("/v1", "a/../b", "a\nb", "\udcff", "x" * 769)),
    ],
    ids=range(7),
)
def test_an_invalid_target_is_rejected(text, error):
    with pytest.raises(ConfigError, match=error):
        parse_target(text)
