"""A base model in a local run, and on its way from a real server to a site."""

import contextlib
import json
import subprocess
import sys

import numpy as np
import pytest
from safetensors.numpy import load

from fedjob import jobfile
from fedjob.api import config
from fedjob.api.v1alpha1.base_model import Base
from fedjob.errors import ConfigError, NotAdmitted, ReceiveTimeout
from fedjob.local.child import AGGREGATOR
from fedjob.pretrained.fetch import download
from fedjob.pretrained.source import resolve
from fedjob.tensors.safetensors import Layout, TensorSpec, place_specs
from fedjob.transport.objects.chunks import Range
from fedjob.transport.wire.channel import Channel
from fedjob.trust.security import certificates
from harness.base_folders import SHARDS, read_folder, write_base

pytestmark = pytest.mark.integration
MIB = 1 << 20
KILLED_AT_12_MIB = """
import os, sys
from pathlib import Path
from fedjob.api.config import read_site
from fedjob.pretrained import bundle, fetch
write = bundle.Bundle.write
bundle.Bundle.write = lambda self, at, data: os.kill(os.getpid(), 9) if at == 12 << 20 else write(self, at, data)
fetch.download(read_site(sys.argv[1]), sys.argv[2], int(sys.argv[3]), Path("files"), Path("table"))
"""
READS_BASE = """
import fedjob, json, numpy, pathlib
assert not pathlib.Path(os.environ["FEDJOB_BASE_MODEL"], "head.pt").exists()
step = json.loads(pathlib.Path(os.environ["FEDJOB_BASE_MODEL"], "config.json").read_text())["step"]
fedjob.init({"w": numpy.zeros(1)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + step}, meta={"num_examples": 1}))
"""


@pytest.fixture
def base(tmp_path):
    folder = write_base(tmp_path / "base", 40 * MIB)
    (folder / "2_Router/query_0_Dense").mkdir(parents=True)
    (folder / "2_Router/query_0_Dense/config.json").write_text("{}")
    return resolve(Base(path=str(folder)), tmp_path)


@pytest.fixture
def serve(host, base, tmp_path):
    """Start a server with the bundle on its volume."""
    (tmp_path / "bundle").write_bytes(base.bundle.read(0, base.bundle.size))

    def prepare(run):
        path = run.keys / "server.json"
        config.write(path, config.read_server(path).model_copy(update={"base": tmp_path / "bundle"}))

    model = {"base": base.spec.model_dump(exclude_none=True)}
    return lambda **spec: host("ab", prepare, model=model, workflow={"rounds": 1, "quorum": 1}, **spec)


@pytest.fixture
def fetch(base, tmp_path):
    return lambda site: download(site, base.spec.digest, base.spec.size, tmp_path / "files", tmp_path / "table")


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def test_a_killed_download_resumes_and_leaves_exactly_the_files(serve, base, fetch, tmp_path):
    hosted = serve()
    arguments = [hosted.run.keys / "a.json", base.spec.digest, str(base.spec.size)]
    assert subprocess.call([sys.executable, "-c", KILLED_AT_12_MIB, *arguments], cwd=tmp_path) == -9
    overwrite(tmp_path / "files" / SHARDS[0], 3 * MIB, b"lost with the power")
    (tmp_path / "files" / "tokenizer.json").write_text("from an earlier list of files")
    hosted.popen.kill()
    hosted.serve_again()

    assert fetch(hosted.settings("a")) == base.spec.size - 10 * MIB  # the first chunk and the damaged one travel again
    assert read_folder(tmp_path / "files") == read_folder(base.folder)


@pytest.mark.security
def test_a_site_takes_only_the_pinned_files_from_its_server(serve, base, fetch, tmp_path):
    hosted = serve()
    overwrite(tmp_path / "bundle", 30 * MIB, b"other weights")
    with pytest.raises(ConfigError, match=f"expected {base.spec.digest}"):
        fetch(hosted.settings("a"))
    with pytest.raises(NotAdmitted):
        fetch(hosted.settings("a").model_copy(update={"tls": hosted.run.keys / "server"}))

    for name in ("planted.py", "planted.bin", "../planted.json", "a/../../planted.json", f"{tmp_path}/planted.json"):
        specs = [TensorSpec(each, "U8", (2,), 0, 0) for each in sorted([name, "config.json", "model.safetensors"])]
        overwrite(tmp_path / "bundle", 0, Layout(place_specs(specs)).header)
        with pytest.raises(ConfigError, match=name[:100]):
            fetch(hosted.settings("a"))
    assert not list(tmp_path.rglob("planted*"))


@pytest.mark.nightly
@pytest.mark.parametrize("aggregators", [0, 1])
def test_a_lost_bundle_is_named_and_can_be_uploaded_again(serve, base, fetch, tmp_path, aggregators):
    kept = (tmp_path / "bundle").rename(tmp_path / "kept")
    hosted = serve(server={"aggregators": aggregators})
    with contextlib.ExitStack() as stack:
        for name, process in hosted.run.processes.items():
            if name.startswith(AGGREGATOR):
                stack.callback(stack.enter_context(subprocess.Popen(process.command, env=process.environment)).kill)
        with pytest.raises(ConfigError, match=r"missing from the server's volume.*fedjob upload job --base"):
            fetch(hosted.settings("a"))
        kept.rename(tmp_path / "bundle")
        hosted.popen.kill()
        hosted.serve_again()
        fetch(hosted.settings("a"))
    assert read_folder(tmp_path / "files") == read_folder(base.folder)


def test_the_first_round_waits_for_a_site_that_downloads(serve, base, until):
    hosted = serve()
    until(lambda: hosted.status)
    slow = hosted.settings("b")
    with contextlib.closing(Channel(slow.address, slow.server_name, certificates.read(slow.tls))) as channel:
        list(channel.fetch(base.spec.digest, Range(0, 0, 11 * MIB)))
    until(lambda: "27 % of the base model" in hosted.site("b").get("message", ""))
    quick = hosted.puppet("a")
    until(lambda: hosted.site("a")["state"] == "Waiting")
    with pytest.raises(ReceiveTimeout):
        quick.connection.next_task(0.5)

    late = hosted.puppet("b")
    quick.offer({"w": np.zeros(1)})
    assert late.task("Train").key.round == 0


@pytest.mark.nightly
def test_a_local_run_pins_its_base_and_resumes_only_with_the_same(new_job):
    job = new_job(READS_BASE, "a", model={"base": {"path": "base"}}, workflow={"rounds": 1})
    (write_base(job / "base") / "config.json").write_text(json.dumps({"step": 3}))
    (job / "base/head.pt").touch()
    job.run()
    assert job.output.count("'head.pt'") == 1
    run = job.run("--resume", "--set=workflow.rounds=2")
    assert load(run.model)["w"] == 6
    assert jobfile.load(run.folder / "job.yaml").spec.model.base == resolve(Base(path="base"), job.folder).spec

    (job / "base/config.json").write_text(json.dumps({"step": 4}))
    job.run("--resume", "--set=workflow.rounds=3", code=2)
    assert "spec.model.base.digest" in job.output
