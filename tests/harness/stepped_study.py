"""A study of two steps whose right result is known: pooled statistics, and a model that learns their mean."""

import yaml

from fedjob.api import API_VERSION

VALUES = """
import numpy as np
import fedjob

def values(site):
    return np.random.default_rng(list(site.encode())).normal(50, 10, 40)
"""
DESCRIBE = f"""{VALUES}
fedjob.init()
fedjob.send_statistics({{"age": values(fedjob.get_site_name())}})
"""
TRAIN = f"""{VALUES}
import json, os, pathlib

inputs = pathlib.Path(os.environ["FEDJOB_INPUTS"])
assert [path.name for path in inputs.iterdir()] == ["pooled"]
mean = json.loads((inputs / "pooled/statistics.json").read_bytes())["age"]["overall"]["mean"]
model = {{"w": np.zeros(1)}}
fedjob.init(model)
while fedjob.is_running():
    fedjob.receive(into=model)
    error = abs(model["w"][0] - mean)
    if fedjob.is_train():
        model["w"][:] = mean
    fedjob.send(fedjob.FLModel(params=model, metrics={{"error": error}}, meta={{"num_examples": 40}}))
"""


def compute_mean(sites):
    """Return the pooled mean, which the model learns."""
    scope = {}
    exec(VALUES, scope)
    return sum(scope["values"](site).mean() for site in sites) / len(sites)


def describe_steps(sites, name="ages", trainer=None, **spec):
    """Return the two jobs. trainer, spec: further fields of both."""
    statistics = {"type": "Statistics", "rounds": 2, "options": {"features": [{"name": "age", "low": 0, "high": 100}]}}
    if "privacy" in spec:
        statistics["options"]["thresholds"] = "Pooled"
    own = {
        f"{name}-first": (DESCRIBE, {"workflow": statistics}),
        name: (TRAIN, {"workflow": {"rounds": 1}, "inputs": [{"name": "pooled", "fromJob": f"{name}-first"}]}),
    }
    return [
        {
            "apiVersion": API_VERSION,
            "kind": "FederatedJob",
            "metadata": {"name": job},
            "spec": {
                **fields,
                "trainer": {"files": {"train.py": script}, **(trainer or {})},
                "sites": [{"name": site} for site in sites],
                **spec,
            },
        }
        for job, (script, fields) in own.items()
    ]


def write(path, jobs):
    """Write jobs to one file, and return its path."""
    path.write_text("---\n".join(yaml.safe_dump(job, sort_keys=False) for job in jobs))
    return path
