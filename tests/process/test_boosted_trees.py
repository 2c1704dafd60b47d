"""Boosted trees with real processes: kills within a tree, with and without masks."""

import numpy as np
import pytest

import fedjob
from harness.boosting import divided, run, table

# Site b stops before an answer while the file KIND-ROUND-NUMBER exists.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob
from fedjob.client.connection import ServerConnection

def submit(self, announce, parts, real=ServerConnection.submit):
    key = announce.key
    if Path(os.environ["FEDJOB_CONFIG"]).stem == "b" and Path(name := f"{key.kind}-{key.round}-{key.ask}").exists():
        Path(f"reached-{name}").touch()
        while Path(name).exists():
            time.sleep(0.002)
    return real(self, announce, parts)

ServerConnection.submit = submit
fedjob.init()
rows, site = np.load("rows.npz"), fedjob.get_site_name()
own = slice("abcd".index(site), None, 4)
fedjob.train_trees(rows["x"][own], rows["y"][own]).save(f"{site}.json")
"""


@pytest.mark.parametrize("masks", [pytest.param("None", marks=pytest.mark.nightly), "Masks"])
def test_four_sites_with_kills_give_the_bytes_of_one(new_job, until, masks):
    x, y, _ = table()
    workflow = {"type": "BoostedTrees", "rounds": 3, "options": {"maxDepth": 2, "bins": 8}}
    job = new_job(SCRIPT, "abcd", workflow=workflow, privacy={"secureAggregation": masks})
    np.savez(job / "rows.npz", x=x, y=y)
    stops = {"Count-0-2": ("server",), "Histogram-1-1": ("b",), "Histogram-2-1": ("b", "server")}
    for name in stops:
        (job / name).touch()
    started = job.start()
    for name, victims in stops.items():
        until((job / f"reached-{name}").exists)
        started.kill(*victims)
        (job / name).unlink()
    assert started.wait() == 0, started.story()
    assert started.model == run(divided("a", x, y), rounds=3)[0].file
    assert [record.contributors for record in started.history] == [tuple("abcd")] * 4
    assert (job / "b.json").read_bytes() == (started.folder / "model.json").read_bytes()
    assert fedjob.load_trees(started.folder).features == ("f0", "f1", "f2", "f3")
