"""Runs that earlier releases stored open whole, and what a newer one stores is refused unchanged."""

import json
import re
import shutil

import pytest
import yaml
from typer.testing import CliRunner

from fedjob.api.result import Absence
from fedjob.cli.commands import app
from fedjob.errors import StateError
from fedjob.jobfile import load
from fedjob.results.export.source import read_lineage
from fedjob.results.report.page import build
from fedjob.results.report.summary import read_outcome
from fedjob.server.state import attempts, formats
from fedjob.server.state.job_record import JobRecord
from harness.releases import (
    CHECKPOINTS,
    FOLDER,
    HUB_BACKUP,
    JOBS,
    LATEST,
    NOT_REPEATABLE,
    REGRESSION,
    RELEASES,
    ROOT,
    RUN,
    SERIES,
    SERIES_COMMAND,
    SITE_HOME,
    STORED_RUNS,
    V0_2,
    digest_models,
    extract,
    fedjob,
    having,
    read_spending,
    restore,
)

FIRST = "b3ed821"
STORED = [(release, name) for release in RELEASES for name in STORED_RUNS if (FOLDER / release / name).is_dir()]
REPEATABLE = [(release, name) for release, name in STORED if STORED_RUNS[name][0] not in NOT_REPEATABLE]
PRIVATE = [(release, name) for release, name in STORED if name == "interrupted-private"]


def edit(path, **changes):
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def trained(release, folder, site):
    """Return the rounds that a site has trained, from its working folder."""
    return ((folder if release == FIRST else folder / RUN / "sites" / site) / f"trained-{site}").read_text().split()


def spec_of(name):
    return yaml.safe_load((JOBS / STORED_RUNS[name][0]).read_text())["spec"]


def sites_of(name):
    return [site["name"] for site in spec_of(name)["sites"]]


def runs_training_loop(name):
    """Return whether a run's script is train.py, which logs and notes its rounds."""
    return "train.py" in spec_of(name)["trainer"]["command"]


def released_updates(run, site):
    """Return the round and the digest of each update that has left a site, from its audit log."""
    entries = map(json.loads, (run / "audit" / f"{site}.jsonl").read_text().splitlines())
    return {(entry["round"], entry["digest"]) for entry in entries if entry.get("purpose") == "Update"}


def test_every_release_has_a_finished_an_interrupted_and_a_failed_run():
    assert FIRST in RELEASES
    assert {(release, name) for release in RELEASES for name in ("finished", "interrupted", "failed")} <= set(STORED)
    assert {(LATEST, name) for name in STORED_RUNS} <= set(STORED)
    assert all(LATEST in having(name) for name in (REGRESSION, SERIES, HUB_BACKUP, SITE_HOME, *CHECKPOINTS.values()))


@pytest.mark.parametrize(("release", "name"), STORED)
def test_a_stored_run_is_read_whole(release, name):
    outcome = read_outcome(FOLDER / release / name / RUN)
    state = {"finished": "Complete", "failed": "Failed"}.get(name, "Interrupted")
    rounds = 4 if name == "finished" else 2
    assert (outcome.status.state, len(outcome.rounds)) == (state, rounds)
    assert {site.name: site.contributed for site in outcome.sites} == dict.fromkeys(sites_of(name), rounds)
    sends_logged_values = runs_training_loop(name) and (release, name) not in PRIVATE
    assert outcome.sites[1].logged == ({"round": rounds - 1} if sends_logged_values else {})


@pytest.mark.parametrize("release", RELEASES)
def test_a_finished_run_can_be_exported(release):
    assert read_lineage(FOLDER / release / "finished" / RUN, lambda *_: None).rounds == 4


@pytest.mark.sample(1)
@pytest.mark.integration
@pytest.mark.parametrize(("release", "name"), REPEATABLE)
def test_a_stored_run_resumes_to_the_model_of_an_undisturbed_one(release, name, tmp_path):
    run = restore(release, name, tmp_path)
    page = build(run).read_text("utf-8")
    assert all(record.model_digest[:8] in page for record in read_outcome(run).rounds)
    # The interruption waits only for sites a and b, so site c may have trained without storing its update.
    has_trained = name == "interrupted-masked" and "2" in trained(release, tmp_path, "c")
    must_repeat = has_trained and not any(run.glob("state/sites/c/masking/update-2-*.json"))
    repeating = {"c"} if must_repeat else set()
    if (release, name) == (V0_2, "interrupted-swarm"):  # the stored update has no origin
        repeating = {"a"}
    fedjob(ROOT, tmp_path, "run", STORED_RUNS[name][0], "--resume")
    assert (run / "model.safetensors").read_bytes() == (tmp_path / "undisturbed.safetensors").read_bytes()
    if runs_training_loop(name):
        for site in sites_of(name):
            assert trained(release, tmp_path, site) == list("01223" if site in repeating else "0123")
    assert ("the job had ended before" in (run / "logs/server.log").read_text()) == (name == "finished")


@pytest.mark.sample(1)
@pytest.mark.integration
@pytest.mark.parametrize(("release", "name"), PRIVATE)
def test_a_stored_run_with_noise_continues_what_its_sites_have_spent(release, name, tmp_path):
    run = restore(release, name, tmp_path)
    stored_models = [record.model_digest for record in read_outcome(run).rounds]
    stored_spending = {site: read_spending(run, site) for site in "ab"}
    assert [stored_spending[site]["trainings"] for site in "ab"] == [3, 2]

    fedjob(ROOT, tmp_path, "run", STORED_RUNS[name][0], "--resume")

    rounds = read_outcome(run).rounds
    assert [record.model_digest for record in rounds[:2]] == stored_models
    assert [record.contributors for record in rounds] == [("a", "b")] * 4
    status = json.loads((run / "status.json").read_text())
    for site in "ab":
        [[multiplier, sample_rate, _]] = stored_spending[site]["mechanisms"]
        spending = read_spending(run, site)
        assert spending["mechanisms"] == [[multiplier, sample_rate, 4]]
        assert (spending["trainings"], spending["irregular"]) == (4, False)
        assert 2.99 < status["privacy"]["sites"][site]["epsilon"] <= 3
        assert trained(release, tmp_path, site) == list("0123")
        assert sorted(number for number, _ in released_updates(run, site)) == [0, 1, 2, 3], "one draw of noise a round"


def resume_beside_an_undisturbed_run(job, stored):
    """Resume the run in the directory `stored`. Return its run directory, and that of a new run of the same job."""
    fedjob(ROOT, stored, "run", job, "--resume")
    undisturbed = shutil.copytree(JOBS, stored.with_name("undisturbed"))
    fedjob(ROOT, undisturbed, "run", job, "--set", "failurePolicy.defaultQuorum=Majority")  # as the stored run has
    return stored / RUN, undisturbed / RUN


@pytest.mark.nightly
@pytest.mark.parametrize("release", having(CHECKPOINTS["custom.yaml"]))
def test_a_stored_custom_workflow_resumes_with_its_whole_state(release, tmp_path):
    stored = extract(FOLDER / release / CHECKPOINTS["custom.yaml"], tmp_path / "stored")
    resumed, undisturbed = resume_beside_an_undisturbed_run("custom.yaml", stored)
    assert (resumed / "model.safetensors").read_bytes() == (undisturbed / "model.safetensors").read_bytes()
    assert [record.kind for record in read_outcome(resumed).rounds] == ["Train"] * 4
    repeats_open_round = release == V0_2  # which may have had unencrypted messages between sites
    assert trained(release, stored, "a") == list("01223" if repeats_open_round else "0123")


@pytest.mark.nightly
@pytest.mark.parametrize("release", having(CHECKPOINTS["statistics.yaml"]))
def test_stored_statistics_resume_to_the_figures_of_an_undisturbed_run(release, tmp_path):
    stored = extract(FOLDER / release / CHECKPOINTS["statistics.yaml"], tmp_path / "stored")
    # A new attempt would discard the open round. On a cluster, a new server may continue the same attempt.
    attempts.write(stored / RUN / "state", attempts.Attempt(2, load(stored / "statistics.yaml")))
    runs = resume_beside_an_undisturbed_run("statistics.yaml", stored)
    resumed, undisturbed = (json.loads((run / "statistics.json").read_text())["age"] for run in runs)
    [small] = resumed.pop("leftOut")
    assert (small["site"], small["reason"]) == ("s", "Suppressed" if release == V0_2 else "TooFewValues")
    del undisturbed["leftOut"]
    # A stored answer has no grid, so a quantile may have only its bounds.
    stored_quantiles, quantiles = (each["histogram"].pop("quantiles") for each in (resumed, undisturbed))
    assert all(stored_quantiles[level] in (None, value) for level, value in quantiles.items())
    assert resumed == undisturbed
    assert resumed["overall"]["count"] == 1000


@pytest.mark.parametrize("release", having(REGRESSION))
def test_a_stored_regression_gives_its_table_again(release, tmp_path):
    run = restore(release, REGRESSION, tmp_path)
    stored = (run / "tables.csv").read_bytes()
    (run / "tables.csv").unlink()
    for name in ("again.csv", "again.html"):
        done = CliRunner().invoke(app, ["report", str(run), "-o", str(tmp_path / name)])
        assert done.exit_code == 0, done.output
    assert (tmp_path / "again.csv").read_bytes() == stored
    assert "smoking" in (tmp_path / "again.html").read_text("utf-8")


@pytest.mark.nightly
@pytest.mark.parametrize("release", having(SERIES))
def test_a_stored_series_keeps_its_complete_job_and_finishes_the_others(release, tmp_path):
    restore(release, SERIES, tmp_path)
    [complete] = (path.parent for path in tmp_path.glob("runs/*/*/model.safetensors"))
    before = contents(complete)
    fedjob(ROOT, tmp_path, *SERIES_COMMAND, "--resume")
    assert digest_models(tmp_path) == json.loads((tmp_path / "undisturbed.json").read_text())
    assert before.items() <= contents(complete).items()
    assert (complete.parent / "comparison.html").exists()


@pytest.mark.nightly
def test_a_server_that_restarts_on_the_state_of_the_first_release_keeps_its_result(tmp_path):
    """As on a cluster, where a new server continues the same attempt."""
    run = restore(FIRST, "failed", tmp_path)
    before = read_outcome(run).status
    edit(run / "state/run.json", attempt=0)
    fedjob(ROOT, tmp_path, "run", "fedavg.yaml", "--resume", code=1)
    after = read_outcome(run).status
    assert (after.state, after.reason, after.message) == ("Failed", before.reason, before.message)
    assert trained(FIRST, tmp_path, "b") == ["0", "1"]


@pytest.mark.nightly
def test_a_run_of_the_first_release_keeps_its_default_quorum_through_several_resumes(tmp_path):
    run = restore(FIRST, "interrupted", tmp_path)
    for path in (tmp_path / "fedavg.yaml", run / "job.yaml"):
        path.write_text(path.read_text().replace("required: true", "required: false"))
    (tmp_path / "crash").touch()
    for rounds in (3, 4):
        said = fedjob(ROOT, tmp_path, "run", "fedavg.yaml", "--resume", "--set", f"workflow.rounds={rounds}")
        assert "spec.workflow.quorum" not in said
        assert "\n    quorum: 1\n" in (run / "job.yaml").read_text()
    assert [record.contributors for record in read_outcome(run).rounds][2:] == [("a",), ("a", "b")]


def test_the_record_of_the_first_release_is_read_from_its_three_files(tmp_path):
    state = restore(FIRST, "failed", tmp_path) / "state"
    digest = (state / "initial.digest").read_text()
    record = JobRecord(state, 1)
    assert (record.initial_model, record.result("job").state) == (digest, "Failed")
    assert record.departed["b"] == Absence("RestartBudgetExhausted", "ended with exit code 1, 0 restarts used up")
    record.depart("c", Absence("ScriptEnded", "it ended"))
    again, later = JobRecord(state, 1), JobRecord(state, 2)
    assert (again.initial_model, again.result("job"), again.departed) == (digest, record.result("job"), record.departed)
    assert (later.initial_model, later.result("job"), later.departed) == (digest, None, {})


def test_a_record_that_was_written_without_reading_those_files_keeps_the_initial_model(tmp_path):
    state = restore(FIRST, "interrupted", tmp_path) / "state"
    record = {"version": 1, "initialModel": "", "departed": {"attempt": 2, "sites": {}}, "end": {}}
    (state / "job.json").write_text(json.dumps(record))
    assert JobRecord(state, 3).initial_model == (state / "initial.digest").read_text()


@pytest.mark.parametrize("text", ["", "[]", '{"version": 1}', '{"version": 2}'])
def test_a_damaged_or_newer_conclusion_is_not_taken_for_none(text, tmp_path):
    (tmp_path / "conclusion.json").write_text(text)
    with pytest.raises(StateError, match=r"conclusion\.json"):
        JobRecord(tmp_path, 1)


@pytest.mark.parametrize("file", ["history.jsonl", "metrics.jsonl", "status.json"])
def test_a_record_of_a_newer_version_is_refused(file, tmp_path):
    path = restore(RELEASES[0], "finished", tmp_path) / file
    path.write_text(path.read_text().replace("}\n", ',"version":2}\n'))
    done = CliRunner().invoke(app, ["report", str(path.parent)])
    assert done.exit_code == 2
    assert re.search(f"{file}.*: version 2, this program reads 1; upgrade fedjob", done.output)


def test_a_report_that_cannot_be_written_is_named_in_one_line(tmp_path):
    folder = restore(RELEASES[0], "finished", tmp_path)
    (folder / "report.html").unlink(missing_ok=True)
    (folder / "report.html").mkdir()  # unlike a read-only folder, this stops root too
    done = CliRunner().invoke(app, ["report", str(folder)])
    assert done.exit_code == 2
    assert "cannot build the report: Is a directory; copy the folder" in " ".join(done.output.split())


@pytest.mark.parametrize("own", [formats.RUN, formats.SITE], ids=["run", "site"])
def test_a_folder_states_its_formats_and_each_newer_one_is_refused(own, tmp_path):
    path = tmp_path / formats.FILE
    path.write_text('{"unknownHere": 7}')
    formats.mark(tmp_path, own)
    assert json.loads(path.read_text()) == {**own, "unknownHere": 7}
    for name, version in own.items():
        path.write_text(text := json.dumps({name: version + 1}))
        with pytest.raises(StateError, match=f"{name} has version {version + 1}, .*; upgrade fedjob"):
            formats.mark(tmp_path, own)
        assert path.read_text() == text


@pytest.mark.parametrize("text", ["", "[]", '{"journal": "new"}', '{"journal": 1e999}'])
def test_a_damaged_marker_is_named(text, tmp_path):
    (tmp_path / formats.FILE).write_text(text)
    with pytest.raises(StateError, match=r"formats\.json: damaged"):
        formats.check(tmp_path, formats.RUN)


@pytest.mark.integration
def test_a_run_of_a_newer_version_is_not_resumed_and_stays_as_it_is(tmp_path):
    run = restore(RELEASES[0], "interrupted", tmp_path)
    (run / formats.FILE).write_text('{"chunkTable": 2}')
    before = contents(run)
    said = fedjob(ROOT, tmp_path, "run", "fedavg.yaml", "--resume", code=2)
    assert "chunkTable has version 2, this program reads 1; upgrade fedjob" in " ".join(said.split())
    assert contents(run) == before


@pytest.mark.nightly
def test_a_site_leaves_kept_state_of_a_newer_version_alone(tmp_path):
    run = restore("20a10a60", "interrupted-scaffold", tmp_path)
    (run / "state/sites/b" / formats.FILE).write_text('{"keptState": 2}')
    before = contents(run / "state/sites/b")
    fedjob(ROOT, tmp_path, "run", "scaffold.yaml", "--resume", code=1)
    assert "keptState has version 2, this program reads 1" in (run / "logs/b.log").read_text()
    assert contents(run / "state/sites/b") == before
    assert json.loads((run / formats.FILE).read_text()) == formats.RUN
    assert json.loads((run / "status.json").read_text())["version"] == 1
