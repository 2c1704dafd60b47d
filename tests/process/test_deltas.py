"""Lossless deltas between real processes: fewer bytes on a slow link, and the model of a plain run."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from harness.policies import RULE

pytestmark = pytest.mark.timeout(400)

# Site a is distant. After each round it records the bytes that deltas have saved in it, and its bases on disk.
SCRIPT = f"""
import json, os, sys
from pathlib import Path
import ml_dtypes, numpy as np, fedjob
sys.path.append({str(Path(__file__).parents[1])!r})
from harness import distant

def draw(*seed):
    return np.random.default_rng(seed).standard_normal(ELEMENTS, np.float32)

def spoil(pattern, how):
    (path,) = Path().resolve().glob(pattern) if pattern.startswith("runs") else distant.WORK.glob(pattern)
    if how == "delete":
        return path.unlink()
    with path.open("r+b") as file:
        file.seek(4096)
        file.truncate() if how == "truncate" else file.write(bytes(path.stat().st_size - 4096))

def before_send(number): pass
def after_send(number): pass
ELEMENTS, LINE = 3 << 20, (0.02,)
HOOKS
is_distant = distant.CONFIG["site"] == "a" and "NEAR" not in os.environ
start = {{"wide": draw(0), "narrow": draw(1).astype(ml_dtypes.bfloat16), "steps": np.int64(0)}}
fedjob.init(start, config_file=distant.write_config(*LINE) if is_distant else None)
site, before = fedjob.get_site_name(), {{"up": 0, "down": 0}}
while model := fedjob.receive():
    number = model.current_round
    step = draw(ord(site), number) / 1000
    params = {{name: (model.params[name] + step).astype(model.params[name].dtype) for name in ("narrow", "wide")}}
    is_distant and before_send(number)
    fedjob.send(fedjob.FLModel(params=params | {{"steps": model.params["steps"] + 1}}, meta={{"num_examples": 1}}))
    if is_distant:
        saved = distant.scrape("fedjob_client_bytes_saved") or before
        seen = {{way: saved[way] > before[way] for way in saved}}
        print(json.dumps(seen | {{"bases": len(list(distant.WORK.glob("delta-base.*")))}}), file=open("seen", "a"))
        before = saved
        after_send(number)
"""
# The disk of site a is full in round 0, and fills up in round 2 once the download has begun.
FULL_DISK_HOOKS = """
import contextlib
from fedjob.client.link.download_cache import DownloadCache

if distant.CONFIG["site"] == "a":
    distant.CONFIG["work"] = os.environ["DISK"]
    distant.WORK = Path(os.environ["DISK"])
ballast = distant.WORK / "ballast"
keep_as_base = DownloadCache.keep_as_base

def fill():
    with contextlib.suppress(OSError), ballast.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))

def after_send(number):
    ballast.unlink(missing_ok=True)
    DownloadCache.keep_as_base = (lambda cache: (keep_as_base(cache), fill())) if number == 1 else keep_as_base

if distant.CONFIG["site"] == "a":
    fill()
"""
# The script changes nothing. It compares each chunk that reaches the coder with the stored noised update.
NOISED_SCRIPT = f"""
import json, sys
from pathlib import Path
import fedjob
from fedjob.transport.objects.delta_coder import DeltaCoder
from fedjob.transport.objects.tensor_file import read_values
sys.path.append({str(Path(__file__).parents[1])!r})
from harness import distant

def record(coder, piece, encode=DeltaCoder.encode):
    layout, base = coder._layout, coder._base
    if piece.offset >= layout.data_start:
        chunks[piece.offset - layout.data_start] = bytes(piece.data)
    bases.append(base)
    return encode(coder, piece)

DeltaCoder.encode = record
fedjob.init(config_file=distant.write_config(0.02))
while model := fedjob.receive():
    chunks, bases = {{}}, []
    fedjob.send(fedjob.FLModel(params=model.params))
    (stored,) = distant.WORK.glob("noised/" + "?" * 64)
    update = read_values(stored)["w"]
    noised = update.tobytes()
    is_noised = all(noised.startswith(data, offset) for offset, data in chunks.items())
    seen = {{"coded": bool(chunks), "only noised": is_noised, "has base": any(bases)}}
    print(json.dumps(seen), file=open("seen", "a"))
    Path("expected").write_bytes((model.params["w"] + update).tobytes())
"""
ALWAYS = {"losslessDeltas": "Always"}  # else the speed of the line would decide
BOTH = {"up": True, "down": True, "bases": 1}
ONLY_UP = {**BOTH, "down": False}
ONLY_DOWN = {**BOTH, "up": False}
NONE = {"up": False, "down": False, "bases": 0}


@pytest.fixture
def run(new_job):
    def run(hooks="", *options, rounds=2, variables=None, sites="ab", **spec):
        env = [{"name": name, "value": value} for name, value in (variables or {}).items()]
        trainer = {"command": ["python", "train.py"], "env": env}
        workflow = {"rounds": rounds, "quorum": len(sites)}
        spec = {"model": {"exchange": ALWAYS}, **spec}
        if "NEAR" in (variables or {}):
            spec["model"] = {"exchange": {**spec["model"]["exchange"], "losslessDeltas": "Never"}}
        job = new_job(SCRIPT.replace("HOOKS", hooks), sites, workflow=workflow, trainer=trainer, **spec)
        started = job.start("--metrics", *options)
        assert started.wait(300) == 0, started.story()
        return started

    return run


@pytest.mark.nightly
@pytest.mark.parametrize("latency", [0.02, 0])
def test_deltas_save_bytes_and_no_lost_or_damaged_base_changes_the_model(run, latency):
    hooks = f"""
LINE = ({latency},)

def before_send(number):
    if number == 4:
        spoil("delta-base.*", "zero")

def after_send(number):
    if number in (1, 2):
        spoil("delta-base.*", "delete" if number == 1 else "truncate")
"""
    far = run(hooks, rounds=7)
    near = run(rounds=7, variables={"NEAR": "1"})
    assert far.model == near.model

    seen = far.job.seen("seen")
    assert seen[:4] == [ONLY_UP, BOTH, ONLY_UP, ONLY_UP]
    assert seen[6] == BOTH, "a plain download restores the base"
    assert far.log("a").count("downloading the rest plain") == 2
    assert far.log("server").count("again after a digest mismatch") == 1
    assert far.history[1].sites["a"].bytes_saved > 0
    coded, plain = far.history[1].sites["b"], near.history[1].sites["b"]  # Always codes on loopback too
    assert coded.bytes_down < plain.bytes_down
    assert coded.bytes_up < plain.bytes_up
    assert coded.bytes_down + coded.bytes_up + coded.bytes_saved == plain.bytes_down + plain.bytes_up
    assert "by lossless deltas" in " ".join(far.job.output.split())
    assert "saved by lossless deltas" in (far.folder / "report.html").read_text()
    assert not [*far.folder.glob("state/deltas"), *far.folder.glob("state/sites/*/delta-base.*")]
    assert not any(part.bytes_saved for record in near.history for part in record.sites.values())
    assert "lossless" not in near.job.output


@pytest.mark.integration
def test_by_default_a_small_model_is_coded_on_a_slow_link_until_the_site_lacks_room(run):
    hooks = """
ELEMENTS, LINE = 100_000, (0, 4e6)

def after_send(number):
    if number == 1:
        os.environ["FEDJOB_STATE_LIMIT_BYTES"] = "1000000"
"""
    slow = run(hooks, rounds=4, sites="a", model={})
    assert slow.job.seen("seen") == [ONLY_UP, BOTH, NONE, NONE]
    assert slow.log("a").count("VolumeTooSmall") == 1
    assert "raise ephemeral-storage" in (slow.folder / "report.html").read_text()


@pytest.mark.security
@pytest.mark.integration
def test_a_policy_keeps_every_transfer_of_its_site_plain(run, tmp_path):
    policy = {"rules": [RULE], "limits": {"exchange": {"losslessDeltas": "Forbid"}}}
    (tmp_path / "policy.yaml").write_text(json.dumps(policy))
    far = run("", "--policy", f"a={tmp_path / 'policy.yaml'}", sites="a")
    assert far.job.seen("seen") == [NONE, NONE]
    assert not any(record.sites["a"].bytes_saved for record in far.history)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("spec", "variables", "expected"),
    [
        ({"model": {"exchange": {"losslessDeltas": "Never"}}}, {}, NONE),
        ({}, {"FEDJOB_STATE_LIMIT_BYTES": str(64 << 20)}, NONE),
        ({"model": {"exchange": {"params": "Diff", **ALWAYS}}}, {}, BOTH),
        ({"privacy": {"secureAggregation": "Masks"}, "sites": "abc"}, {}, ONLY_DOWN),
        ({"server": {"aggregators": 2}}, {}, BOTH),
    ],
    ids=["never", "no room", "differences", "masks", "aggregators"],
)
def test_other_features_keep_their_bytes(run, spec, variables, expected):
    limit = "".join(f"os.environ[{name!r}] = {value!r}" for name, value in variables.items())
    far = run(limit, **spec)
    assert far.job.seen("seen")[1] == expected
    assert (far.history[1].sites["a"].bytes_saved > 0) == (expected != NONE)
    assert far.model == run(variables={"NEAR": "1"}, **spec).model


@pytest.mark.nightly
def test_a_failed_job_leaves_no_deltas_at_its_aggregators(new_job):
    hooks = """
def before_send(number):
    if number == 1:
        assert list(distant.WORK.parents[1].glob("aggregators/*/deltas/*"))
        raise SystemExit("the script gives up")
"""
    spec = {"model": {"exchange": ALWAYS}, "server": {"aggregators": 2}, "workflow": {"rounds": 3, "quorum": 2}}
    far = new_job(SCRIPT.replace("HOOKS", hooks), "ab", **spec).start("--metrics")
    assert far.wait(300) == 1, far.story()
    assert "the script gives up" in far.log("a")
    assert not list(far.folder.glob("state/aggregators/*/deltas"))


@pytest.mark.nightly
def test_under_differential_privacy_only_the_noised_update_is_coded(new_job):
    privacy = {"differential": {"unit": "Site", "epsilon": 3}}
    model = {"initial": {"object": "first:model"}, "exchange": ALWAYS}
    job = new_job(NOISED_SCRIPT, "a", workflow={"rounds": 2}, privacy=privacy, model=model)
    (job / "first.py").write_text("import numpy\nmodel = {'w': numpy.zeros(5 << 20, 'f4')}\n")
    far = job.start()
    assert far.wait(300) == 0, far.story()

    assert job.seen("seen") == [{"coded": True, "only noised": True, "has base": False}] * 2
    # Without its noise, this update of 20 MiB would shrink to almost nothing.
    assert all(record.sites["a"].bytes_up > 10 << 20 for record in far.history)
    assert far.model.endswith((job / "expected").read_bytes())


@pytest.fixture
def small_disk(tmp_path):
    """A file system of 64 MiB."""
    if os.geteuid():
        pytest.skip("needs root")
    folder = tmp_path / "disk"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64M", "tmpfs", folder], check=True)
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


@pytest.mark.nightly
def test_a_site_whose_disk_is_full_goes_on_plain_until_there_is_room_again(run, small_disk):
    far = run(FULL_DISK_HOOKS, rounds=5, variables={"DISK": str(small_disk)})
    assert far.model == run(rounds=5, variables={"NEAR": "1"}).model

    assert far.job.seen("seen") == [NONE, ONLY_UP, {**NONE, "down": True}, ONLY_UP, BOTH]
    assert far.log("a").count("No space left on device") == 1
    assert not [*small_disk.glob("delta-base.*"), *small_disk.glob("incoming.*")]
