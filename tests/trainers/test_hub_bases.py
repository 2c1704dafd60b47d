"""Base models from the Hugging Face Hub, with and without a network."""

import json
import os
import subprocess
import sys

import huggingface_hub
import pytest

pytestmark = pytest.mark.nightly
NAME = "sentence-transformers/all-MiniLM-L6-v2"  # small, with a subfolder
RESOLVE = """
import json, pathlib, sys
from fedjob.api.v1alpha1.base_model import Base
from fedjob.errors import ConfigError
from fedjob.pretrained.source import resolve
try:
    found = resolve(Base(name=sys.argv[1]), pathlib.Path())
    print(json.dumps({"folder": str(found.folder), "names": found.bundle.names, "warnings": found.warnings, **found.spec.model_dump()}))
except ConfigError as e:
    print(json.dumps({"error": str(e)}))
"""


def test_a_model_is_pinned_to_its_commit_and_an_incomplete_one_is_reported_offline(tmp_path):
    def resolve(**variables):
        environment = {**os.environ, "HF_HOME": str(tmp_path), "HF_HUB_OFFLINE": "0", **variables}
        return json.loads(subprocess.check_output([sys.executable, "-c", RESOLVE, NAME], env=environment))

    for name in ("config.json", "model.safetensors"):  # as `from_pretrained` leaves the cache
        huggingface_hub.hf_hub_download(NAME, name, cache_dir=tmp_path / "hub")
    assert "whether the cached model is complete" in resolve(HF_HUB_OFFLINE="1")["warnings"][0]

    found = resolve()
    assert found["revision"] == huggingface_hub.model_info(NAME).sha
    assert {"tokenizer.json", "vocab.txt", "1_Pooling/config.json"} < set(found["names"])
    assert resolve(HF_HUB_OFFLINE="1") == found

    (tmp_path / found["folder"] / "tokenizer.json").unlink()
    assert "try again" in resolve(HF_HUB_OFFLINE="1")["error"]
