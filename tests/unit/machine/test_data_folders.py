"""When a pod gets its data, and when it waits."""

import asyncio
import json

import pytest

from fedjob_site import config
from fedjob_site.home import Home
from fedjob_site.launcher.data_folders import DataFolders, record_content
from fedjob_site.launcher.pod_spec import read_pod_spec
from fedjob_site.launcher.volumes import MissingError
from harness.machine.lone_site import describe_job


def locate(home, claim, **settings):
    parsed = config.parse(json.dumps({"engine": "Podman", **settings}), "site.yaml", home.path)
    spec = read_pod_spec(describe_job("job", ["true"], claim, {})["spec"]["template"]["spec"])
    return asyncio.run(DataFolders(parsed, home).locate(spec))


def test_an_empty_folder_is_awaited_only_if_it_had_content(tmp_path):
    home = Home(tmp_path / "home")
    (folder := tmp_path / "scans").mkdir()
    data = [{"name": "scans", "path": str(folder)}]
    assert locate(home, "data-scans", data=data) == {"/data": folder}

    (folder / "scan").touch()
    locate(home, "data-scans", data=data)
    (folder / "scan").unlink()
    with pytest.raises(MissingError, match="may not be mounted yet"):
        locate(home, "data-scans", data=data)

    record_content(home, folder, has_content=False)
    assert locate(home, "data-scans", data=data) == {"/data": folder}


@pytest.mark.security
def test_a_claim_of_the_site_itself_is_not_mounted_as_data(tmp_path):
    with pytest.raises(MissingError, match="overlaps"):
        locate(Home(tmp_path), "state", data=[{"name": "scans", "claim": "state"}])


@pytest.mark.security
def test_data_under_a_budget_is_not_reached_through_another_dataset(tmp_path):
    (tmp_path / "scans" / "inner").mkdir(parents=True)
    (tmp_path / "records").symlink_to("scans/inner")
    data = [
        {"name": "scans", "path": f"{tmp_path}/scans"},
        {"name": "records", "path": f"{tmp_path}/records", "budget": "patients"},
    ]
    policy = {"budgets": [{"name": "patients", "epsilon": 8}]}
    with pytest.raises(MissingError, match="overlaps"):
        locate(Home(tmp_path / "home"), "data-scans", data=data, policy=policy)
