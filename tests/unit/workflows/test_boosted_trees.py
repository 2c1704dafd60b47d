"""Boosted trees in memory: the model of the pooled rows, whatever happens to the sites and the server."""

import itertools
from functools import cache

import numpy as np
import pandas as pd
import pytest
from sklearn import metrics

import fedjob
from fedjob.api import Acceptance, Privacy
from fedjob.tabular.boosted_trees.rows import Rows
from fedjob.tabular.boosted_trees.site import trainer
from fedjob.tabular.boosted_trees.tasks import Columns
from fedjob.testing import Crash, Faults
from harness.boosting import OBJECTIVES, calm, divided, run, table
from harness.masking import MASKS
from harness.sampling import rotate_steps

X, Y, WEIGHTS = table()
SITES = divided("abc", X, Y)
PRIVACY = pytest.mark.parametrize("privacy", [Privacy(), MASKS], ids=["plain", "masked"])
COLUMNS = ["age", "income", "debt", "children"]


def as_frames(**changes):
    """Return the sites' arguments with named columns. changes: by site, functions of its frame."""
    frames = {site: pd.DataFrame(own["features"], columns=COLUMNS) for site, own in SITES.items()}
    return {s: {"features": changes.get(s, lambda f: f)(frames[s]), "labels": SITES[s]["labels"]} for s in SITES}


@pytest.mark.integration
@pytest.mark.parametrize("objective", OBJECTIVES)
def test_four_sites_give_the_bytes_and_the_metrics_of_one(objective):
    rows = table(objective)
    one, _ = run(divided("a", *rows), OBJECTIVES[objective])
    four, returned = run(divided("abcd", *rows), OBJECTIVES[objective], privacy=MASKS)
    assert four.file == one.file
    for masked, plain in zip(four.history, one.history, strict=True):  # which also has the metrics of a table
        assert {"loss", "train_loss"} < masked.metrics.keys()
        assert masked.metrics.items() <= plain.metrics.items()
    assert [record.contributors for record in four.history] == [tuple("abcd")] * 3

    y, predicted = rows[1][::5], returned["d"].predict(rows[0][::5])
    if objective == "Regression":
        expected = {"rmse": metrics.root_mean_squared_error(y, predicted), "mae": np.abs(y - predicted).mean()}
    else:
        classes = predicted > 0.5 if objective == "Binary" else predicted.argmax(axis=1)
        expected = {"loss": metrics.log_loss(y, predicted), "accuracy": np.mean(classes == y)}
        expected |= {"auc": metrics.roc_auc_score(y, predicted)} if objective == "Binary" else {}
    assert {name: four.history[-1].metrics[name] for name in expected} == pytest.approx(expected, rel=1e-6)
    assert four.history[-1].details.importance == returned["a"].importance


@cache
def undisturbed(*, masked=False):
    return calm(SITES, privacy=MASKS if masked else Privacy())


def within_tree(number, crash, *, masked=False):
    return Faults(crashes={undisturbed(masked=masked)[1][number]: crash})


def faults_at(step):
    yield Faults(kill_before=frozenset({step}))
    yield Faults(crashes={step: Crash("abc"[step % 3], keeps_files=step % 2 == 0)})


@pytest.mark.integration
@pytest.mark.sample(1)
@PRIVACY
@pytest.mark.parametrize("few", [True, pytest.param(False, marks=[pytest.mark.nightly, pytest.mark.timeout(900)])])
def test_a_kill_of_the_server_or_a_site_changes_nothing(privacy, few):
    expected, steps = undisturbed(masked=privacy.masks)
    # Most steps before the first tree are requests for counts, which are all alike.
    sweep = [*range(0, steps[0], 7), *range(steps[0], expected.calls)]
    chosen = [steps[1]] if few else rotate_steps(sweep)
    for step in chosen:
        for faults in faults_at(step):
            result, _ = run(SITES, privacy=privacy, faults=faults)
            assert (result.file, result.warnings) == (expected.file, ()), faults


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_that_is_lost_within_a_tree_is_left_out_of_all_of_it():
    without, _ = run({site: SITES[site] for site in "ab"}, rounds=1)
    result, _ = run(SITES, rounds=1, faults=within_tree(0, Crash("c", away_seconds=1e6)))
    assert result.file == without.file
    assert (result.history[0].contributors, [each.site for each in result.history[0].missing]) == (("a", "b"), ["c"])


def test_under_masks_no_tree_is_grown_without_a_site():
    with pytest.raises(fedjob.JobFailed, match="3 of 3 results needed, got 2"):
        run(SITES, privacy=MASKS, faults=within_tree(1, Crash("c", away_seconds=1e6), masked=True))


def changing():
    """Return the arguments of sites, of which b has one row less after a restart."""
    starts, own = itertools.count(), SITES["b"]
    return SITES | {"b": lambda: {name: own[name][n:] for n in [next(starts)] for name in ("features", "labels")}}


@pytest.mark.nightly
def test_a_tree_begins_again_if_the_rows_of_a_site_change():
    result, _ = run(changing(), rounds=1, faults=within_tree(0, Crash("b")))
    fewer = {name: SITES["b"][name][1:] for name in ("features", "labels")}
    assert result.file == run(SITES | {"b": fewer}, rounds=1)[0].file
    assert result.warnings == ()


def test_a_site_that_restarts_with_another_split_of_its_rows_fails_the_job():
    def split_randomly():
        order = np.random.default_rng(next(starts)).permutation(len(own["labels"]))
        held_out, training = np.split(order, [30])
        validation = own["features"][held_out], own["labels"][held_out]
        return {"features": own["features"][training], "labels": own["labels"][training], "validation": validation}

    starts, own = itertools.count(), SITES["b"]
    sites, faults = SITES | {"b": split_randomly}, within_tree(1, Crash("b"))
    with pytest.raises(fedjob.JobFailed, match="b has divided the same rows differently") as caught:
        run(sites, faults=faults)
    assert caught.value.reason == "SplitChanged"
    assert run(sites, faults=faults, accept=[Acceptance(reason="SplitChanged", site="b")])[0].warnings == ()


def test_a_model_without_any_split_fails_the_job():
    with pytest.raises(fedjob.JobFailed, match="would predict a constant"):
        run(SITES, {"minChildWeight": 1000})


def test_a_site_need_not_have_validation_rows():
    result, _ = run(SITES | {"b": SITES["b"] | {"validation": None}})
    assert (result.warnings, result.history[-1].details.curves.sites) == ((), ("a", "c"))


@pytest.mark.integration
def test_the_round_in_which_rows_change_names_the_site():
    result, _ = run(changing(), faults=within_tree(1, Crash("b")))
    assert [(each.round, each.details.changed_rows) for each in result.history if each.details.changed_rows] == [
        (1, ("b",))
    ]


@pytest.mark.integration
@pytest.mark.parametrize("keeps_files", [True, False])
def test_under_masks_changed_rows_fail_the_job(keeps_files):
    with pytest.raises(fedjob.JobFailed, match=r"rows (of a site )?have changed"):
        run(changing(), privacy=MASKS, faults=within_tree(1, Crash("b", keeps_files=keeps_files), masked=True))


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_whose_answer_is_no_histogram_is_left_out(monkeypatch):
    def histograms(rows, *request, real=Rows.histograms):
        found = real(rows, *request)
        found[0, 0, 0] += rows.training.columns["f0"].max() == X[:, 0].max()
        return found

    monkeypatch.setattr(Rows, "histograms", histograms)
    result, _ = run(SITES, rounds=1)
    assert result.file == run({site: SITES[site] for site in "ab"}, rounds=1)[0].file
    assert [(each.site, each.reason) for each in result.history[0].missing] == [("c", "Malformed")]


@PRIVACY
def test_sites_send_only_the_bins_that_the_shared_cuts_can_fill(privacy, monkeypatch):
    x = np.sign(X)
    x[:, 0] = np.arange(len(x)) % 5  # of which each site has only two or three
    sites = {site: {**own, "validation": None} for site, own in divided("abc", x, Y).items()}
    compact, _ = run(sites, {"bins": 256}, privacy=privacy)
    monkeypatch.setattr(trainer, "Columns", lambda *told, **_: Columns(*told))
    full, _ = run(sites, {"bins": 256}, privacy=privacy)

    assert compact.file == full.file
    [sent], [sent_in_full] = ({own.bytes_up for own in each.history[1].sites.values()} for each in (compact, full))
    assert sent < sent_in_full / 8


@pytest.mark.integration
def test_class_weights_are_row_weights():
    by_class, _ = run(divided("a", X, Y, WEIGHTS), {"classWeights": [1, 4]})
    assert by_class.file == run(divided("a", X, Y, WEIGHTS * np.where(Y, 4, 1)))[0].file
    assert by_class.file != run(divided("a", X, Y, WEIGHTS))[0].file


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("scale", [1e-12, 1e12])
def test_a_regression_fits_labels_of_any_size(scale):
    x, y, _ = table("Regression")
    plain, scaled = (run(divided("a", x, y * each), OBJECTIVES["Regression"])[1]["a"] for each in (1, scale))
    np.testing.assert_allclose(scaled.predict(x) / scale, plain.predict(x), rtol=1e-6)


def test_early_stopping_keeps_the_best_model():
    x, y, _ = table(seed=1)
    sites = {"a": {"features": X[:60], "labels": Y[:60], "validation": (x, y)}}
    stop = {"stopWhen": {"metric": "loss", "goal": "Minimize", "patienceRounds": 2}}
    result, _ = run(sites, {"learningRate": 1, "minChildWeight": 0}, rounds=50, workflow=stop)
    losses = [record.metrics["loss"] for record in result.history]
    assert len(losses) < 20
    assert len(result.best["sizes"]) == np.argmin(losses) > 0


@pytest.mark.nightly
def test_withheld_metrics_leave_the_model_as_it_is():
    result, _ = run(SITES, privacy=Privacy(metrics="Withhold"))
    assert (result.file, [record.metrics for record in result.history]) == (undisturbed()[0].file, [{}] * 3)


def test_a_loss_cannot_be_maximized():
    with pytest.raises(ValueError, match="a lower rmse is better"):
        run(SITES, workflow={"stopWhen": {"metric": "rmse", "goal": "Maximize", "patienceRounds": 2}})


@pytest.mark.integration
def test_columns_are_matched_by_name():
    result, returned = run(as_frames(b=lambda frame: frame[COLUMNS[::-1]].astype("Float64")))
    assert result.file == run(as_frames())[0].file
    frame = pd.DataFrame(X, columns=COLUMNS)
    assert (returned["b"].predict(frame[COLUMNS[::-1]].assign(name="text")) == returned["b"].predict(X)).all()
    for wrong in (frame.drop(columns="debt"), X[:, :3], np.tile(X, 2)):
        with pytest.raises(ValueError, match="column"):
            returned["b"].predict(wrong)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda frame: frame.rename(columns={"age": "AGE "}), "a has no column 'age', unlike b; rename its 'AGE '"),
        (lambda frame: frame.assign(id=1), "a has the column 'id', unlike b"),
    ],
)
def test_a_mismatch_names_the_site_and_the_column(change, message):
    with pytest.raises(fedjob.JobFailed, match=message):
        run(as_frames(a=change))


FRAME, LABELS = as_frames()["c"].values()


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"features": FRAME.assign(debt="secret")}, "the column 'debt' is not numeric"),
        ({"features": FRAME.assign(debt=np.inf)}, "the column 'debt' has values that are infinite"),
        ({"features": FRAME.assign(debt=pd.Timestamp(0))}, "the column 'debt' has dates"),
        ({"features": FRAME[[*COLUMNS, "age"]]}, "the column 'age' occurs more than once"),
        ({"features": FRAME[:0], "labels": LABELS[:0]}, "features has no rows"),
        ({"labels": LABELS + 1}, "labels has other values than 0 and 1"),
        ({"labels": np.where(LABELS, np.nan, 0)}, "labels has missing values"),
        ({"labels": LABELS[1:]}, "different numbers of rows"),
        ({"weights": -LABELS.astype(int)}, "weights must not be negative"),
        ({"validation": (FRAME[COLUMNS[1:]], LABELS)}, "the column 'age' is in only one"),
    ],
)
def test_a_site_with_unusable_rows_declines_and_says_why(wrong, message):
    sites = as_frames()
    with pytest.raises(fedjob.JobFailed, match=f"c: .*{message}") as failure:
        run(sites | {"c": sites["c"] | wrong}, required=["c"])
    assert "secret" not in str(failure.value)


@pytest.mark.integration
def test_a_masked_array_keeps_its_rows():
    masked = {"features": np.ma.array(np.nan_to_num(X), mask=np.isnan(X)), "labels": Y[:, None]}
    assert run({"a": masked})[0].file == run({"a": {"features": X.tolist(), "labels": Y}})[0].file


def test_labels_of_one_class_fail_the_job():
    with pytest.raises(fedjob.JobFailed, match="every label at a is 0"):
        run({"a": {"features": X, "labels": np.zeros(len(X))}})
