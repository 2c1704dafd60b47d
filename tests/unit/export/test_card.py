"""What a model card states, and that an export to a directory replaces no file."""

from __future__ import annotations

import html
import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import yaml
from markdown_it import MarkdownIt
from typer.testing import CliRunner

import fedjob
from fedjob.cli.commands import app
from fedjob.results.export.card import render_card
from fedjob.results.export.source import read_run
from fedjob.telemetry.records import Missing, PrivacyStatus, RoundRecord, SiteEpsilon, SiteRound
from harness.releases import FOLDER, RELEASES, RUN, V0_3

FINISHED = FOLDER / V0_3 / "finished" / RUN
# The model after round 1 ranks the rows best, and every model has another AUC.
SCRIPT = """
import numpy as np
import fedjob

rng = np.random.default_rng(list(fedjob.init({"w": np.zeros(1)}).config.site.encode()))
labels, noise = rng.integers(2, size=500), rng.normal(size=500)
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    fedjob.add_scores(labels, 1 / (1 + np.exp(-labels * [0.1, 2, 1, 0.5][round(w[0])] - noise)))
    fedjob.send(fedjob.FLModel(params=None if fedjob.is_evaluate() else {"w": w + 1}))
"""


def export(*arguments: str | Path, code: int = 0) -> str:
    done = CliRunner().invoke(app, ["export", *map(str, arguments)], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return " ".join(done.output.split())


def copy_run(tmp_path: Path, **status: object) -> Path:
    folder = shutil.copytree(FINISHED, tmp_path / "run")
    path = folder / "status.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | status))
    return folder


def card_of(folder: Path, *, best: bool = False) -> str:
    return render_card(read_run(folder, lambda *_: None, best=best))


def test_a_card_says_that_the_data_was_synthetic(tmp_path):
    folder = copy_run(tmp_path)
    assert "synthetic" not in card_of(folder)
    job = yaml.safe_load((folder / "job.yaml").read_text())
    job["spec"]["trainer"]["env"] = [{"name": "TEMPLATE_DATA", "value": "synthetic"}]
    (folder / "job.yaml").write_text(yaml.safe_dump(job))
    assert "All sites used synthetic data" in card_of(folder)


@pytest.mark.parametrize("release", RELEASES)
def test_a_run_of_any_release_is_exported_to_a_directory(release: str, tmp_path: Path) -> None:
    run = FOLDER / release / "finished" / RUN
    export(run, tmp_path / "new" / "model")
    files = {path.name: path.read_bytes() for path in (tmp_path / "new" / "model").iterdir()}
    assert files.keys() == {"README.md", "lineage.json", "model.safetensors"}
    assert files["model.safetensors"] == (run / "model.safetensors").read_bytes()
    card = files["README.md"].decode()
    metadata = yaml.safe_load(card.split("---\n")[1])
    assert metadata["fedjob"]["model_digest"] == json.loads(files["lineage.json"])["model"]["digest"]
    for fact in ("**Secure aggregation:** none", "**Differential privacy:** none", "| a | 4 |", "## Intended use"):
        assert fact in card


def test_a_completed_card_is_kept(tmp_path: Path) -> None:
    export(FINISHED, tmp_path)
    completed = (tmp_path / "README.md").read_text() + "For research only.\n"
    (tmp_path / "README.md").write_text(completed)
    export(FINISHED, tmp_path)
    assert (tmp_path / "README.md").read_text() == completed


@pytest.mark.parametrize("name", ["README.md", "model.safetensors", "lineage.json"])
def test_another_file_is_not_replaced(name: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text("mine")
    assert f"{name} exists with other contents" in export(FINISHED, tmp_path, code=2)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {name: "mine"}


@pytest.mark.parametrize(
    ("content", "error"),
    [(b"# Another model", "lacks this model's digest"), (b"\xff", "not UTF-8"), (b"x" * 2**21, "too large")],
    ids=["other", "encoding", "size"],
)
def test_an_unusable_card_is_rejected(content: bytes, error: str, tmp_path: Path) -> None:
    (tmp_path / "card.md").write_bytes(content)
    assert error in export(FINISHED, tmp_path / "model", "--card", tmp_path / "card.md", code=2)
    assert not (tmp_path / "model").exists()


@pytest.mark.parametrize(
    "text", ["<img src=x> &amp; `a` | b \\| *c* _d_ ~~e~~ #", "![a](b) [c]: d", "x\n---\nlicense: mit\n# y", "null"]
)
def test_text_of_the_job_stays_text(text: str, tmp_path: Path) -> None:
    folder = copy_run(tmp_path)
    job = yaml.safe_load((folder / "job.yaml").read_text())
    job["spec"]["study"] = {"title": text, "purpose": text}
    (folder / "job.yaml").write_text(yaml.safe_dump(job))
    run = read_run(folder, lambda *_: None)
    card = render_card(replace(run, history=[RoundRecord(4, "Evaluate", metrics={text: 1.0})]))

    front_matter, body = card.removeprefix("---\n").split("\n---\n")
    line = text.replace("\n", " ")
    assert yaml.safe_load(front_matter)["model_name"] == line
    page = MarkdownIt().enable(["table", "strikethrough"]).render(body)
    for place in ("<h1>{}</h1>", "</strong> {}</li>", "<td>{}</td>"):
        assert place.format(html.escape(line)) in page


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ({"job": {"attempt": 1}}, "in every round, tolerating 1 site"),
        ({"job": {"attempt": 2}}, "in the job's last attempt; not recorded"),  # as 0.3.0 wrote it
        ({"job": {"attempt": 2}, "privacyChanges": []}, "in every round"),
        ({"privacy": None, "privacyChanges": ["secureAggregation"]}, "not confirmed for every round"),
    ],
)
def test_secure_aggregation_is_claimed_only_as_recorded(status: dict, expected: str, tmp_path: Path) -> None:
    folder = copy_run(tmp_path, **{"privacy": {"colludingSites": 1}, **status})
    assert f"**Secure aggregation:** {expected}" in card_of(folder)


@pytest.mark.parametrize("reason", ["ParticipantsChanged", "CoarseUpdates"])
def test_a_weakness_of_secure_aggregation_is_stated(reason: str, tmp_path: Path) -> None:
    masked = {"privacy": {"colludingSites": 1}, "privacyChanges": []}
    assert "despite" not in card_of(copy_run(tmp_path / "sound", **masked))
    card = card_of(copy_run(tmp_path, **masked, warnings=[{"reason": reason, "message": "without hospital-b"}]))
    assert "despite secure aggregation" in card
    assert "hospital-b" not in card


def test_a_reset_is_stated_without_its_site(tmp_path: Path) -> None:
    assert "lost training state" not in card_of(copy_run(tmp_path / "sound"))
    card = card_of(copy_run(tmp_path, warnings=[{"reason": "OptimizerReset", "message": "at hospital-b"}]))
    assert "lost training state" in card
    assert "hospital-b" not in card


def test_a_metric_states_how_many_sites_it_covers() -> None:
    run = read_run(FINISHED, lambda *_: None)
    metrics = {"loss": 0.5, "dice": 0.25}
    sites = {"a": SiteRound(metrics=metrics), "b": SiteRound(metrics={"loss": 0.5, "dice": float("nan")})}
    record = RoundRecord(4, "Evaluate", sites=sites, missing=(Missing("c", "Timeout"),), metrics=metrics, job_sites=3)
    card = render_card(replace(run, history=[record], lineage=replace(run.lineage, metrics=metrics)))
    assert "| loss | 0.5000 | 2 of 3 | not given by the script | mean of sites |\n| dice | 0.2500 | 1 of 3 |" in card


def test_only_the_largest_epsilon_is_stated() -> None:
    run = read_run(FINISHED, lambda *_: None)
    privacy = PrivacyStatus("Record", 3.0, 1e-6, {"a": SiteEpsilon(1.234), "b": SiteEpsilon(2.718)})
    card = render_card(replace(run, status=replace(run.status, privacy=privacy)))
    for fact in ("unit Record", "at most 2.718 at each site", "the limit was 3.0", "**δ:** 1e-06"):
        assert fact in card
    assert "1.234" not in card


def test_a_stored_run_without_probes_has_an_unverified_epsilon(tmp_path: Path) -> None:
    noised = {"privacy": {"unit": "Record", "epsilon": 2.0, "delta": 1e-5}}
    assert "unverified" not in card_of(copy_run(tmp_path / "probed", **noised))
    skipped = [{"reason": "ProbesSkipped", "message": ""}]
    assert "the limit was 2.0 (unverified" in card_of(copy_run(tmp_path, **noised, warnings=skipped))


def test_scores_of_a_script_that_need_not_load_the_model_are_not_credited_to_it(tmp_path: Path) -> None:
    doubt = "may have scored weights of their own"
    assert doubt not in card_of(copy_run(tmp_path / "loaded"))
    assert doubt in card_of(copy_run(tmp_path, accepted={"ModelNotLoaded (site a)": ""}))


def test_a_card_of_a_cluster_job_names_its_images(tmp_path: Path) -> None:
    folder = copy_run(tmp_path)
    (folder / "images.json").write_text('{"trainer": "example.com/train"}')
    assert "**Environment:** a cluster" in card_of(folder)
    assert "**Image of the trainer:** example.com/train" in card_of(folder)


@pytest.mark.integration
def test_each_model_has_its_own_evaluation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text(SCRIPT)
    spec = {
        "workflow": {"rounds": 3, "options": {"evaluate": True}},
        "model": {"best": {"metric": "auc", "goal": "Maximize"}},
        "privacy": {"secureAggregation": "Masks"},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": name} for name in "abc"],
    }
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "card"}}
    folder = fedjob.run({**head, "spec": spec}).folder
    history = read_run(folder, lambda *_: None).history

    for rounds, options in ((1, ["--best"]), (3, [])):
        export(folder, f"./after-{rounds}", *options)
        model = {"w": np.zeros(1)}
        fedjob.load(model, f"after-{rounds}")
        assert model["w"][0] == pytest.approx(rounds, abs=1e-3)
        card = Path(f"after-{rounds}", "README.md").read_text()
        interval = history[rounds].details.curves.auc_interval
        assert "Pooled over the rows of 3 of 3 sites" in card
        assert f"| {history[rounds].metrics['auc']:.4f} ({interval.low:.4f}–{interval.high:.4f}) |" in card
        assert "**Secure aggregation:** in every round" in card
