"""The example in which sites train a projector between a frozen image encoder and a frozen language model."""

from __future__ import annotations

import importlib
import json
import re
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

import fedjob
from fedjob import jobfile, testing
from harness.sources import ROOT

MODULES = ("net", "prepare", "show", "train")


@pytest.fixture
def example(tmp_path, monkeypatch):
    """The modules of a copy of the example, which is the working directory. images: the sites' files."""
    source = ROOT / "examples" / "vision-language"
    folder = shutil.copytree(source, tmp_path / "example", ignore=shutil.ignore_patterns("runs"))
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    for name in MODULES:  # other examples have modules of these names
        monkeypatch.delitem(sys.modules, name, raising=False)
    yield SimpleNamespace(images=tmp_path / "images", **{name: importlib.import_module(name) for name in MODULES})
    for name in MODULES:
        sys.modules.pop(name, None)


@pytest.mark.nightly
def test_a_short_run_trains_and_exchanges_only_the_projector(example, tmp_path, monkeypatch):
    monkeypatch.setenv("FEDJOB_DATA", str(example.images))
    monkeypatch.setenv("FEDJOB_OUTPUT", str(tmp_path))
    example.prepare.write(example.images, count=16)
    example.train.BATCH = 4
    workflow = jobfile.load("job.yaml").spec.workflow.model_copy(update={"rounds": 2})
    done = testing.run(workflow, None, dict.fromkeys(["site-a", "site-b"], testing.Script(example.train.main)))
    assert set(done.params) == {"weight", "bias"}

    features, captions = example.train.load("test")
    model = example.net.Captioner(features.shape[1])
    untrained = model.loss(features, captions)
    model.projector.load_state_dict({name: torch.as_tensor(value) for name, value in done.params.items()})
    assert model.loss(features, captions) < 0.8 * untrained

    # Batching changes neither a generated caption nor the loss of captions of different lengths.
    alone = [model.describe(image)[0] for image in features.split(1)]
    assert json.loads((tmp_path / "captions.json").read_bytes()) == alone
    short, long = "red one.", "a big blue seven."
    expected = (3 * model.loss(features[:1], [short]) + 5 * model.loss(features[1:2], [long])) / 8
    torch.testing.assert_close(model.loss(features[:2], [short, long]), expected, atol=1e-3, rtol=0)


@pytest.mark.full
@pytest.mark.timeout(1500)
def test_the_global_projector_beats_that_of_each_site(example):
    example.prepare.write(example.images)
    images = [np.load(path)["features"] for path in example.images.iterdir()]
    assert len(np.unique(np.concatenate(images), axis=0)) == 1400  # no image is in two files

    data = {"images": example.images}
    runs = {"All sites": fedjob.run("job.yaml", data=data)}
    for site in example.prepare.SITES:
        runs[f"{site} alone"] = fedjob.run("job.yaml", data=data, set={"sites": [{"name": site, "data": "images"}]})
    accuracies = {name: done.metrics["accuracy"] for name, done in runs.items()}
    federated, *alone = accuracies.values()
    assert federated > max(alone) + 0.2

    readme = Path("README.md").read_text(encoding="utf-8").replace("*", "")
    for name, accuracy in accuracies.items():  # another processor rounds differently
        assert float(re.search(rf"^\| {name} \|.* ([\d.]+) \|$", readme, re.M)[1]) == pytest.approx(accuracy, abs=0.05)
    example.show.main(example.images, [done.folder for done in runs.values()][:2], "site-a", Path("new.png"))
    assert Path("new.png").stat().st_size > 10_000
