"""A regression with real processes and masks, whose server and a site are killed during the fit."""

import pandas as pd

from harness.regression import assert_pooled, describe_model, hospitals, table_of

# Site b stops before its answer to a sum while the file Sum-NUMBER exists.
SCRIPT = """
import time
from pathlib import Path
import fedjob
from fedjob.client.connection import ServerConnection

def submit(self, announce, parts, real=ServerConnection.submit):
    key = announce.key
    if Path(os.environ["FEDJOB_CONFIG"]).stem == "b" and Path(name := f"{key.kind}-{key.ask}").exists():
        Path(f"reached-{name}").touch()
        while Path(name).exists():
            time.sleep(0.002)
    return real(self, announce, parts)

ServerConnection.submit = submit
fedjob.init()
fedjob.fit_regression(fedjob.read_table(f"{fedjob.get_site_name()}.csv", ["y", "age", "year"], text=["smoking"]))
"""


def test_kills_during_a_masked_fit_leave_the_pooled_result(new_job, until):
    tables, options = hospitals("Logistic"), describe_model("Logistic", siteEffects=True)
    workflow = {"type": "Regression", "rounds": 1, "options": options}
    job = new_job(SCRIPT, "abc", workflow=workflow, privacy={"secureAggregation": "Masks"})
    for site, table in tables.items():
        table.to_csv(job / f"{site}.csv", index=False)
    stops = {"Sum-2": "server", "Sum-4": "b"}
    for name in stops:
        (job / name).touch()
    started = job.start()
    for name, victim in stops.items():
        until((job / f"reached-{name}").exists)
        started.kill(victim)
        (job / name).unlink()
    assert started.wait() == 0, started.story()
    table = table_of(started.history)
    assert_pooled(table, tables, options)
    saved = pd.read_csv(started.folder / "tables.csv", index_col="name", dtype=str)
    assert saved["odds ratio"].map(float).to_dict() == dict(zip(table.rows, table.columns["odds ratio"], strict=True))
    assert "smoking=current" in (started.folder / "report.html").read_text()
