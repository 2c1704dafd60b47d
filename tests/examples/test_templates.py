"""The templates of `fedjob new` run. tests/docs runs pytorch and custom-workflow, tests/trainers the other two."""

from __future__ import annotations

import json

import numpy as np
import pytest

from fedjob.cli.new.create import create
from harness.templates import assert_learned, run, train_with_seed


@pytest.mark.integration
def test_sklearn_learns_from_tables_of_two_classes_that_differ_in_their_order_of_columns(tmp_path):
    create(str(tmp_path / "mine"), "sklearn")
    fields = [{"name": f"x{i}", "type": "number"} for i in range(20)]
    fields.append({"name": "label", "type": "string", "constraints": {"enum": ["benign", "malignant"]}})
    (tmp_path / "mine" / "schema.json").write_text(json.dumps({"fields": fields}))
    rng, options = np.random.default_rng(0), []
    for site, label, mean, order in (
        ("site-1", "benign", -1, 1),
        ("site-2", "malignant", 1, -1),
        ("site-3", "malignant", 1, 1),
    ):
        x = rng.normal(mean * np.linspace(-1, 1, 20), size=(100, 20))
        table = [[*(f"x{i}" for i in range(20)), "label"], *([*map(str, row), label] for row in x)]
        (tmp_path / site).mkdir()
        (tmp_path / site / "data.csv").write_text(
            "".join(",".join(row[::order]) + "\r\n" for row in table), "utf-8-sig"
        )
        options += ["--set", f"sites.{site}.data={site}", "--data", f"{site}={tmp_path / site}"]
    folder = run("sklearn", tmp_path, *options)
    assert_learned(folder, sites=3)
    assert "100 rows from" in (folder / "logs" / "site-2.log").read_text()


@pytest.mark.nightly
@pytest.mark.parametrize("sites", [2, pytest.param(256, marks=pytest.mark.full)])
@pytest.mark.timeout(1800)
def test_statistics_cover_all_rows(tmp_path, sites):
    found = json.loads((run("statistics", tmp_path, "--sites", str(sites)) / "statistics.json").read_text())
    assert (found["age"]["overall"]["count"], len(found["age"]["sites"])) == (100_000, sites)
    assert found["age"]["overall"]["mean"] == pytest.approx(54, abs=0.2)


@pytest.mark.nightly
@pytest.mark.parametrize("template", ["sklearn", "custom-workflow"])
def test_another_seed_gives_another_model(tmp_path, template):
    assert train_with_seed(template, tmp_path, 0) != train_with_seed(template, tmp_path, 2**63 - 1)


@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("sites", [1, pytest.param(256, marks=pytest.mark.full)])
@pytest.mark.parametrize("template", ["pytorch", "sklearn", "custom-workflow"])
def test_the_fewest_and_the_most_sites_learn(tmp_path, template, sites):
    assert_learned(run(template, tmp_path, "--sites", str(sites)), sites)
