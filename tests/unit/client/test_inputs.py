"""Sites whose tables or tokenizers give the same weights different inputs, and correct scripts that look alike."""

import numpy as np
import pandas as pd
import pytest

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Acceptance, Custom, Cyclic, Exchange, FedAvg, Privacy, Swarm
from fedjob.model.header import Header, read_header
from fedjob.model.inputs import Inputs
from fedjob.server.rounds.site_inputs import SiteInputs
from harness.noised import privacy

FEATURES = ["age", "bmi", "egfr"]
ROWS = pd.DataFrame({"age": [1, 2, 3], "bmi": [4, 6, 5], "egfr": [9, 7, 8], "died": [0, 1, 0]})
SWAPPED = ROWS[["egfr", "bmi", "age", "died"]]
WORKFLOW = """from fedjob.workflows.aggregation import mean
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Train

def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        updates = peers.ask_all(peers.clients, Train(round=t, params=state.model)).all()
        state = State(t + 1, mean(updates, "params"))
        yield state
"""


@pytest.fixture
def run(tmp_path):
    """Run a job in which the sites a and b have one table, and c has another. prepare: returns the features."""

    def run_job(prepare, odd, usual=ROWS, workflow=FedAvg(rounds=2), personal=False, read=fedjob.read_table, **options):
        for site, table in zip("abc", (usual, usual, odd), strict=True):
            table.to_csv(tmp_path / f"{site}.csv", index=False)

        def script():
            width = prepare(read(tmp_path / f"{fedjob.get_site_name()}.csv")).shape[1]
            own = {"encoder": np.zeros((width, 3))} if personal else {}
            fedjob.init({"w": np.zeros(width)} | own)
            while received := fedjob.receive():
                fedjob.send(FLModel(params={"w": received.params["w"] + 1} | own, metrics={"loss": 1}))

        start = {"w": np.zeros(3)} if "examples" in options else None
        return testing.run(workflow, start, dict.fromkeys("abc", testing.Script(script)), **options)

    return run_job


def without_label(table):
    return table.drop(columns="died").to_numpy()


def multiplied(table):
    features = table.drop(columns="died")
    features @ np.zeros(3)
    return features


BY_POSITION = {
    "to_numpy": without_label,
    "values": lambda table: table.iloc[:, :-1].values,
    "asarray": lambda table: np.asarray(table[[name for name in table.columns if name != "died"]]),
    "sliced": lambda table: table.to_numpy()[:, :-1],
    "intercept": lambda table: np.column_stack([np.ones(3), table.drop(columns="died").dropna()]),
    "product": multiplied,
    "rows": lambda table: np.stack([table.iloc[row, :-1].values for row in range(3)]),
    "sliced rows": lambda table: np.array([row.tolist()[:-1] for _, row in table.iterrows()]),
}


@pytest.mark.parametrize("name", BY_POSITION)
def test_columns_in_another_order_fail_the_job(run, name):
    assert not run(BY_POSITION[name], ROWS).warnings
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*(egfr, age .* age, egfr|age, egfr .* egfr, age)"):
        run(BY_POSITION[name], SWAPPED)


@pytest.mark.parametrize(
    "read",
    [
        pd.read_csv,
        lambda path: pd.read_csv(path, usecols=[*FEATURES, "died"]),
        lambda path: pd.DataFrame(np.genfromtxt(path, delimiter=",", names=True)),
    ],
    ids=["read_csv", "usecols", "made in code"],
)
def test_a_table_from_any_source_is_compared(run, read):
    assert not run(without_label, ROWS, read=read).warnings
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(without_label, SWAPPED, read=read)


@pytest.mark.parametrize("masks", [None, "Masks"])
def test_a_header_in_another_language_fails_only_if_a_column_has_moved(run, masks):
    names = {"age": "Alter", "egfr": "Filtrationsrate"}
    options = {"privacy": Privacy(secure_aggregation=masks)} if masks else {}
    assert not run(without_label, ROWS.rename(columns=names), **options).warnings
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(without_label, ROWS[["bmi", "age", "egfr", "died"]].rename(columns=names), **options)


def test_the_first_record_of_a_file_without_a_header_names_no_columns(run):
    usual, odd = (ROWS.set_axis(first, axis=1) for first in (["1", "2", "3", "0"], ["2", "1", "3", "0"]))
    assert not run(BY_POSITION["sliced"], odd, usual, read=pd.read_csv).warnings


def test_another_column_fails_the_job(run):
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*creatinine"):
        run(without_label, ROWS.rename(columns={"egfr": "creatinine"}))


@pytest.mark.parametrize(
    "prepare",
    [
        lambda table: pd.get_dummies(table.drop(columns="died")).to_numpy(float),
        lambda table: np.hstack([table[FEATURES].values, pd.get_dummies(table["ward"]).values]),
    ],
)
def test_one_hot_columns_of_other_categories_fail_the_job(run, prepare):
    usual = ROWS.assign(ward=["icu", "surgery", "icu"])
    assert not run(prepare, ROWS.assign(ward=["surgery", "icu", "icu"]), usual).warnings
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*oncology"):
        run(prepare, ROWS.assign(ward=["icu", "oncology", "icu"]), usual)


def checked_first(table):
    assert not np.isnan(table.to_numpy()).any()
    return np.column_stack([table[name] for name in FEATURES])


def checked_last(table):
    features = table[FEATURES].to_numpy()
    assert not np.isnan(table.values).any()
    return features


def scaled_whole(table):
    return pd.DataFrame(table.to_numpy() / 2, columns=table.columns)[FEATURES].to_numpy()


def explored(table):
    table.describe(), table.corr(), table.T, list(table.iterrows()), np.log1p(table), table.isna().values.any()
    return np.zeros((3, 3))


def indexed(table):
    return table.to_numpy()[:, table.columns.get_indexer(FEATURES)]


def indexed_by_constants(table):
    header = list(table)
    return table.values[:, [header.index("age"), header.index("bmi"), header.index("egfr")]]


def ranked(table):
    features = table[FEATURES].to_numpy()
    order = [name for name in table.columns if name in FEATURES]
    table[order].to_numpy(), table[order].corr().to_numpy(), table[order].mean().to_numpy()
    return features


BY_NAME = {
    "indexed": indexed,
    "indexed by constants": indexed_by_constants,
    "sorted": lambda table: table.to_numpy()[:, np.argsort(table.columns)][:, [0, 1, 3]],
    "rows": lambda table: np.stack([table.iloc[row][FEATURES].to_numpy() for row in range(3)]),
    "indexed rows": lambda table: np.stack([table.iloc[0].values[table.columns.get_indexer(FEATURES)]]),
    "ranked": ranked,
    "list": lambda table: table[FEATURES].to_numpy(),
    "checked first": checked_first,
    "checked last": checked_last,
    "scaled whole": scaled_whole,
    "explored": explored,
}


@pytest.mark.parametrize("name", BY_NAME)
@pytest.mark.parametrize("odd", [SWAPPED, SWAPPED.assign(unused=1)], ids=["swapped", "wider"])
def test_a_script_that_selects_by_name_takes_any_file(run, name, odd):
    assert not run(BY_NAME[name], odd).warnings


@pytest.mark.parametrize("wards", [["icu", "surgery", "icu"], ["icu", "surgery", "oncology"]], ids=["as wide", "wider"])
def test_a_first_look_at_a_table_does_not_count(run, wards):
    def prepare(table):
        np.corrcoef(table.select_dtypes("number").values.T)
        return pd.get_dummies(table[[*FEATURES, "ward"]], drop_first=True).to_numpy(float)

    assert not run(prepare, SWAPPED.assign(ward=wards), ROWS.assign(ward=wards)).warnings
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*urology"):
        run(prepare, ROWS.assign(ward=[wards[0], "urology", wards[2]]), ROWS.assign(ward=wards))


@pytest.mark.parametrize("looks_first", [True, False])
@pytest.mark.parametrize("label", [[], ["died"]], ids=["features", "with the label"])
def test_a_look_at_a_sites_top_features_does_not_count_although_a_hidden_layer_is_as_wide(tmp_path, looks_first, label):
    features = list("abcdefgh")
    pd.DataFrame(np.eye(9), columns=[*features, "died"]).to_csv(tmp_path / "rows.csv", index=False)

    def script():
        table = pd.read_csv(tmp_path / "rows.csv")
        top = label + list("cab" if fedjob.get_site_name() == "a" else "bca")
        for columns in (top, features) if looks_first else (features, top):
            table[columns].to_numpy()
        fedjob.init({"w": np.zeros((len(features), len(top)))})
        while received := fedjob.receive():
            fedjob.send(FLModel(params={"w": received.params["w"] + 1}))

    assert not testing.run(FedAvg(rounds=2), None, dict.fromkeys("ab", testing.Script(script))).warnings


def test_other_categories_fail_the_job_although_the_test_sets_agree(run):
    def prepare(table):
        features = table.drop(columns="died")
        training, _ = (pd.get_dummies(rows).to_numpy(float) for rows in (features[1:], features[:2]))
        return training

    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*urology"):
        run(prepare, ROWS.assign(ward=["icu", "oncology", "urology"]), ROWS.assign(ward=["icu", "oncology", "surgery"]))


def test_differences_outside_the_input_do_not_count(run):
    assert not run(without_label, ROWS[["died", *FEATURES]]).warnings
    assert not run(without_label, ROWS.rename(columns={"bmi": "BMI"})).warnings
    assert not run(BY_POSITION["sliced"], ROWS.rename(columns={"died": "outcome"})).warnings


def test_a_personal_first_layer_may_read_other_columns(run):
    assert not run(without_label, SWAPPED, personal=True, exchange=Exchange(include=["!encoder"])).warnings


def test_a_job_accepts_the_columns_of_one_site(run):
    assert not run(without_label, SWAPPED, accept=[Acceptance(reason="InputsDiffer", site="c")]).warnings
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(without_label, SWAPPED, accept=[Acceptance(reason="InputsDiffer", site="a")])


@pytest.mark.parametrize("kind", [FedAvg, Cyclic, Swarm])
def test_one_round_of_any_workflow_is_enough(run, kind):
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(without_label, SWAPPED, workflow=kind(rounds=1))


@pytest.mark.integration
def test_a_restarted_server_remembers_the_sites_that_have_answered(run):
    workflow = Cyclic(rounds=1)
    for call in range(run(without_label, ROWS, workflow=workflow).calls):
        with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
            run(without_label, SWAPPED, workflow=workflow, faults=testing.Faults(kill_before=frozenset({call})))


def test_a_custom_workflow_is_checked(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "flow.py").write_text(WORKFLOW)
    assert not run(without_label, ROWS, workflow=Custom(file="flow.py", rounds=1)).warnings
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(without_label, SWAPPED, workflow=Custom(file="flow.py", rounds=1))


@pytest.mark.security
@pytest.mark.parametrize(
    "options",
    [
        {"privacy": Privacy(secure_aggregation="Masks")},
        {"privacy": Privacy(metrics="Withhold")},
        {"privacy": privacy(metrics="Send"), "examples": dict.fromkeys("abc", 10)},
    ],
    ids=["masks", "withheld metrics", "noise"],
)
def test_a_protected_job_compares_only_digests(run, options):
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*their logs list them") as failure:
        run(without_label, SWAPPED, **options)
    assert "egfr" not in failure.value.message


@pytest.mark.security
def test_nothing_of_the_columns_leaves_beside_noised_updates(run):
    assert run(without_label, SWAPPED, privacy=privacy(metrics="Withhold"), examples=dict.fromkeys("abc", 10))


@pytest.mark.parametrize(
    "inputs",
    [{"vocabulary": "text"}, {"tables": [{}]}, {"tables": [{"count": 1, "digests": [], "names": [1]}]}, {"tables": 1}],
)
def test_invalid_inputs_make_a_header_malformed(inputs):
    assert read_header(Header(inputs=inputs).to_json()).reason == "Malformed"


def test_a_vocabulary_is_compared_only_where_it_is_known():
    sites = SiteInputs(accept=(), stored={}, save=lambda _: None)
    assert sites.compare("a", Inputs(vocabulary="0" * 16)) is None
    assert sites.compare("b", Inputs()) is None
    assert "tokenizers of c and a" in sites.compare("c", Inputs(vocabulary="1" * 16)).message
