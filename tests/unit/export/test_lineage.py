"""Which sites and metrics the lineage of a model names."""

from __future__ import annotations

from dataclasses import replace

from fedjob.jobfile import loads
from fedjob.results.export.lineage import Job, Lineage, Model, Site, Training, derive
from fedjob.telemetry.records import InitialModel, RoundRecord, SiteData, from_json, to_json

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 2}
  trainer: {command: [python, train.py]}
  sites: [{name: a, data: cohort}, {name: late}]
"""
TRAINED = [RoundRecord(0, contributors=("removed", "a")), RoundRecord(1, contributors=("a",), metrics={"loss": 2.0})]
EVALUATED = [*TRAINED, RoundRecord(2, "Evaluate", contributors=("a", "late"), metrics={"loss": 1.0})]


def lineage(history: list[RoundRecord]) -> Lineage:
    return derive(Job("digits", "", 2, "", "local", {}), Model("", "", 0), loads(JOB), history)


def test_sites_are_those_whose_updates_are_in_the_model() -> None:
    sites = tuple(replace(site, trained_on=()) for site in lineage(EVALUATED).sites)
    assert sites == (Site("a", 2, "cohort", None), Site("removed", 1, None, None))
    assert lineage(EVALUATED).labels("")["data"] == "a=cohort"


def test_only_the_final_evaluation_scores_the_final_model() -> None:
    assert (lineage(TRAINED).metrics, lineage(EVALUATED).metrics) == ({}, {"loss": 1.0})


def test_the_labels_name_the_job_that_the_initial_model_comes_from() -> None:
    found = replace(lineage(TRAINED), initial_model=InitialModel("c0ffee", job="first", job_uid="1-2")).labels("")
    expected = {"initial.digest": "c0ffee", "initial.job.name": "first", "initial.job.uid": "1-2"}
    assert {key: value for key, value in found.items() if key.startswith("initial.")} == expected


def test_each_round_counts_with_the_data_of_its_time() -> None:
    then = [{"a": SiteData("cohort", "v3"), "removed": SiteData("ct")}, {"a": SiteData("cohort", "v4")}]
    found = lineage([from_json(RoundRecord, to_json(replace(r, data=d))) for r, d in zip(TRAINED, then, strict=True)])
    assert found.sites[0] == Site("a", 2, "cohort", "v4", (Training(1, "cohort", "v3"), Training(1, "cohort", "v4")))
    assert found.labels("")["data"] == "a=cohort@v3,a=cohort@v4,removed=ct"
