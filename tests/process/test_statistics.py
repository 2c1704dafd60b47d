"""Federated statistics with an unusable column, and after a change of the job."""

import json

import pytest

import fedjob

SCRIPT = """
import fedjob
fedjob.init()
age = ["old"] * 40 if fedjob.get_site_name() == "b" else range(40, 80)
height = range(150, 190) if fedjob.get_site_name() == "b" else range(152, 192)
fedjob.send_statistics({"Größe (cm)": height, "age": age})
"""


def job(feature):
    spec = {
        "workflow": {"type": "Statistics", "rounds": 1, "quorum": 1, "options": {"features": [{"name": feature}]}},
        "trainer": {"command": ["python", "train.py"], "files": {"train.py": SCRIPT}},
        "sites": [{"name": "a"}, {"name": "b"}],
    }
    return {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}


@pytest.mark.nightly
def test_a_site_declines_a_column_without_restarts_and_another_feature_is_computed_anew(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    first = fedjob.run(job("age"))
    (b,), status = first.statistics["age"]["leftOut"], json.loads((first.folder / "status.json").read_text())
    assert (b["site"], b["reason"], "'age'" in b["message"]) == ("b", "Declined", True)
    assert [site["restarts"] for site in status["sites"]] == [0, 0]
    assert [warning["reason"] for warning in status["warnings"]] == ["PartialStatistics"]

    second = fedjob.run(job("Größe (cm)"), resume=True)
    height = second.statistics["Größe (cm)"]
    assert (height["overall"]["count"], height["overall"]["mean"], height["leftOut"]) == (80, 170.5, [])
    assert json.loads((second.folder / "status.json").read_text())["warnings"] == []
    assert list(json.loads((second.folder / "statistics-attempt-1.json").read_text())) == ["age"]
