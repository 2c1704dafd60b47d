"""Base models in the cache of Hugging Face, on a machine without a network."""

import os
import shutil

import pytest

from fedjob.api.v1alpha1.base_model import Base
from fedjob.errors import ConfigError
from fedjob.pretrained import huggingface
from fedjob.pretrained.source import resolve
from harness.base_folders import SHARDS, read_folder, write_base

constants = pytest.importorskip("huggingface_hub.constants")
COMMIT = "a" * 40


@pytest.fixture
def snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    model = tmp_path / "models--org--model"
    (model / "refs").mkdir(parents=True)
    (model / "refs/main").write_text(COMMIT)
    return write_base(model / "snapshots" / COMMIT)


def keep_list(snapshot, *others):
    """Record the files of the repository, as `hf download` does."""
    trees = pytest.importorskip("huggingface_hub._tree_cache")
    entries = dict.fromkeys([*read_folder(snapshot), *others], trees.TreeCacheEntry(size=1, blob_id="b" * 40))
    trees.write_tree_cache(str(snapshot.parents[1]), COMMIT, entries)


def find(snapshot, **fields):
    return resolve(Base(name="org/model", **fields), snapshot)


def test_a_cached_model_needs_only_the_files_that_are_delivered(snapshot):
    keep_list(snapshot, "README.md", "onnx/config.json", "data/examples.json", "pytorch_model.bin.index.json")
    found = find(snapshot)
    assert (found.spec.revision, found.bundle.names) == (COMMIT, sorted(read_folder(snapshot)))


def test_a_cached_model_that_lacks_a_listed_file_needs_a_digest(snapshot):
    digest = find(snapshot).spec.digest
    keep_list(snapshot, "qformer_tokenizer/tokenizer.json")
    with pytest.raises(ConfigError, match=r"lacks qformer_tokenizer/tokenizer\.json"):
        find(snapshot)
    assert find(snapshot, digest=digest).spec.digest == digest


def test_without_a_list_the_author_is_told_what_the_cache_has(snapshot):
    [warning] = find(snapshot).warnings
    assert "whether the cached model is complete" in warning
    assert "merges.txt" in warning
    (snapshot / SHARDS[1]).unlink()
    with pytest.raises(ConfigError, match=SHARDS[1]):
        find(snapshot)
    shutil.rmtree(snapshot)
    with pytest.raises(ConfigError, match="cannot download it"):
        find(snapshot)


def test_the_digest_of_a_partial_cache_holds_once_the_rest_could_be_downloaded(snapshot, monkeypatch):
    digest = find(snapshot).spec.digest
    keep_list(snapshot, "modules.json")
    monkeypatch.setattr(huggingface, "download", lambda *_, **__: pytest.fail("completed the cache"))
    found = find(snapshot, digest=digest)
    assert (found.spec.digest, found.spec.revision) == (digest, COMMIT)
    assert "does not cover 'modules.json'" in found.digest_warning


def test_a_job_finds_its_files_in_a_cache_that_has_grown(snapshot):
    spec = find(snapshot).spec
    for name in read_folder(snapshot):
        os.utime(snapshot / name, (1, 1))
    (snapshot / "modules.json").write_text("[]")
    assert find(snapshot).spec.digest != spec.digest
    assert resolve(spec, snapshot).spec == spec


def test_a_tag_finds_its_commit(snapshot):
    (snapshot.parents[1] / "refs/v1").write_text(COMMIT)
    (snapshot / "tekken.json").write_text("{}")
    keep_list(snapshot, "consolidated.safetensors")
    assert "tekken.json" in find(snapshot, revision="v1").bundle.names


def test_a_cache_with_only_the_tokenizer_is_rejected(snapshot):
    for shard in SHARDS:
        (snapshot / shard).unlink()
    with pytest.raises(ConfigError, match="the cache has no weights"):
        find(snapshot)
