"""What differs in the specs and scripts of runs."""

from typing import Any

from fedjob.api import FederatedJob
from fedjob.jobfile import loads, to_yaml, validate
from fedjob.results.report.differences import differences
from fedjob.results.report.scripts import changed_files


def job(sites: Any = "abc", env: dict[str, str] | None = None, **workflow: Any) -> FederatedJob:
    variables = [{"name": name, "value": value} for name, value in (env or {}).items()]
    spec = {
        "workflow": {"rounds": 4} | workflow,
        "trainer": {"command": ["python", "train.py"], "env": variables},
        "sites": [site if isinstance(site, dict) else {"name": site} for site in sites],
    }
    return validate(
        {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
    )


def found(*jobs: FederatedJob) -> dict[str, tuple[str | None, ...]]:
    return {each.field: each.values for each in differences(jobs)}


def test_a_default_equals_the_same_value_written_out() -> None:
    written = job(type="FedAvg", seed=0, clientsPerRound=3, options={"evaluate": True})
    assert found(job(), written, loads(to_yaml(job()))) == {}
    assert found(job(type="FedBuff"), job(type="FedBuff", quorum=2)) == {}


def test_a_job_that_needs_every_site_differs_from_one_that_needs_a_majority() -> None:
    assert found(job(), job(quorum=2)) == {"workflow.quorum": (None, "2")}


def test_variables_go_by_name_in_any_order_and_empty_is_not_unset() -> None:
    first, second = job(env={"A": "1", "LR": "0.1", "E": ""}), job(env={"LR": "0.1 ", "A": "1"})
    assert found(first, second) == {"trainer.env.LR": ("0.1", '"0.1 "'), "trainer.env.E": ('""', None)}


def test_many_other_sites_are_one_difference() -> None:
    def sites(count: int, width: int) -> FederatedJob:
        return job([{"name": f"site-{n:0{width}}", "data": "cohort"} for n in range(1, count + 1)])

    assert found(sites(100, 3), sites(20, 2)) == {
        "sites": (
            "100 sites: site-001 and 99 more",
            "20 sites: site-01 and 19 more",
        )
    }
    assert found(sites(21, 2), sites(20, 2)) == {"sites": ("21 sites, with site-21", "20 sites")}
    assert found(job("ab"), job("ba")) == {"sites": ("in the order a, b", "in the order b, a")}


def test_a_field_of_the_sites_is_one_difference() -> None:
    def using(*data: str) -> FederatedJob:
        return job([{"name": name, "data": each} for name, each in zip("abc", data, strict=True)])

    assert found(using(*"xxx"), using(*"xyx")) == {"sites.b.data": ("x", "y")}
    assert found(using(*"xxx"), using(*"yyy"), job()) == {"sites.*.data": ("x", "y", None)}
    assert found(using(*"xyz"), using(*"yxz")) == {"sites.*.data": ("a: x, b: y", "a: y, b: x")}


def test_the_defaults_that_another_workflow_brings_come_last() -> None:
    other = job(type="FedAvgM", options={"momentum": 0.5}, env={"LR": "1"})
    listed = differences([job(), other])
    assert [each.field for each in listed[:3]] == ["workflow.type", "workflow.options.momentum", "trainer.env.LR"]
    assert {each.implied for each in listed[3:]} == {True}


def test_scripts_differ_by_their_lines_and_a_long_diff_is_cut() -> None:
    assert changed_files({"a": {"t.py": "x\ny\n"}, "b": {"t.py": "x\r\ny"}}) == []
    changed, added = changed_files({"a": {"t.py": "x"}, "b": {"t.py": "y\n" * 300, "n.py": ""}, "c": {"t.py": "x"}})
    assert (added.name, added.absent) == ("n.py", ("a", "c"))
    assert [version.runs for version in changed.versions] == [("a", "c"), ("b",)]
    diff = changed.versions[1].diff
    assert (diff[1:3], diff[-1]) == (("-x", "+y"), "… and 102 more lines")
