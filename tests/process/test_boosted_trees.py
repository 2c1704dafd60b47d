"""Boosted trees with real processes: kills within a tree, with and without masks."""

from textwrap import dedent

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
    last = int(masks == "Masks")  # else the roots come with the roll call
    stops = {"Count-0-2": ("server",), f"Histogram-1-{last}": ("b",), f"Histogram-2-{last}": ("b", "server")}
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


@pytest.mark.nightly
def test_histograms_of_several_messages_need_no_upload_and_survive_a_kill(new_job, until):
    x, y, _ = table(rows=200)
    x = np.tile(np.round(x), 32)  # 514 KiB for each node
    options = {"maxDepth": 3, "bins": 256}
    uploads = (
        "from fedjob.client.link.uploader import Uploader\n"
        "Uploader._upload = lambda *all, real=Uploader._upload: Path('up').touch() or real(*all)"
    )
    script = SCRIPT.replace("fedjob.init()", f"{uploads}\nfedjob.init()")
    job = new_job(
        script.replace("None, 4)", "None, 2)"), "ab", workflow={"type": "BoostedTrees", "rounds": 2, "options": options}
    )
    np.savez(job / "rows.npz", x=x, y=y)
    (job / "Histogram-1-1").touch()
    started = job.start()
    until((job / "reached-Histogram-1-1").exists)
    assert not (job / "up").exists()
    started.kill("server")
    (job / "Histogram-1-1").unlink()
    assert started.wait() == 0, started.story()
    assert started.model == run(divided("a", x, y), options)[0].file


@pytest.mark.nightly
@pytest.mark.parametrize("masks", ["None", "Masks"])
def test_a_job_resumes_after_a_file_is_corrected_and_with_more_rounds(new_job, masks):
    script = """
        import numpy as np
        import fedjob
        fedjob.init()
        fedjob.train_trees(**np.load(f"{fedjob.get_site_name()}.npz"))
    """
    x, y, _ = table()
    workflow = {"type": "BoostedTrees", "rounds": 2, "options": {"maxDepth": 2, "bins": 8}}
    job = new_job(dedent(script), "abc", workflow=workflow, privacy={"secureAggregation": masks})
    for at, (site, columns) in enumerate({"a": 4, "b": 3, "c": 4}.items()):
        np.savez(job / site, features=x[at::3, :columns], labels=y[at::3])
    started = job.start()
    assert started.wait() == 1
    assert started.status["message"] == "b has no column 'f3', unlike a"
    np.savez(job / "b", features=x[1::3], labels=y[1::3])
    for rounds in (2, 4):
        started = job.start("--resume", "--set", f"workflow.rounds={rounds}")
        assert started.wait() == 0, started.story()
        assert started.model == run(divided("a", x, y), rounds=rounds)[0].file


@pytest.mark.nightly
def test_a_site_that_joins_a_resumed_job_gets_bins_for_its_values(new_job):
    script = """
        import numpy as np
        import fedjob
        fedjob.init()
        age = np.tile(np.arange(18, 90) if fedjob.get_site_name() == "a" else np.arange(18), 50)
        fedjob.train_trees({"age": age}, (age < 6) | (age > 70))
    """
    workflow = {"type": "BoostedTrees", "rounds": 1, "options": {"maxDepth": 2, "learningRate": 1}}
    job = new_job(dedent(script), "a", workflow=workflow)
    started = job.start()
    assert started.wait() == 0, started.story()
    (first,) = fedjob.load_trees(started.folder)._ensemble.trees()
    started = job.start("--resume", "--set", "workflow.rounds=4", "--set", "sites=[{name: a}, {name: b}]")
    assert started.wait() == 0, started.story()
    model = fedjob.load_trees(started.folder)
    assert model.predict({"age": np.array([5, 6, 70, 71])}).round().tolist() == [1, 0, 0, 1]
    assert model._ensemble.trees()[0].tolist() == first.tolist()
    assert [list(site["metrics"]) for site in started.status["sites"]] == [["train_loss"]] * 2
