"""Which folders are base models, and what their digest covers."""

import json
import re
import shutil

import pytest
from blake3 import blake3
from safetensors.numpy import load
from typer.testing import CliRunner

from fedjob.api.v1alpha1.base_model import Base
from fedjob.cli.commands import app
from fedjob.errors import ConfigError
from fedjob.pretrained import cache, contents, provide
from fedjob.pretrained.bundle import Bundle
from fedjob.pretrained.source import resolve
from harness.base_folders import SHARDS, read_folder, write_base

MIB = 1 << 20
POINTER = "version https://git-lfs.github.com/spec/v1\noid sha256:ab\nsize 9\n"


@pytest.fixture
def folder(tmp_path):
    return write_base(tmp_path / "base")


def find(folder, **fields):
    return resolve(Base(path=folder.name, **fields), folder.parent)


def add(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if name.endswith(".safetensors"):
            (folder / name).write_bytes((2).to_bytes(8, "little") + b"{}")
        else:
            (folder / name).write_text("{}")


def test_a_bundle_is_a_safetensors_file_with_the_documented_digest(tmp_path):
    found = find(write_base(tmp_path / "base", 3 * MIB))
    data = found.bundle.read(0, found.spec.size)
    assert {name: value.tobytes() for name, value in load(data).items()} == read_folder(found.folder)
    hashes = b"".join(blake3(data[at : at + MIB]).digest() for at in range(0, len(data), MIB))
    assert found.spec.digest == blake3(len(data).to_bytes(8, "little") + hashes).hexdigest()


def test_the_digest_that_policies_and_approvals_store_never_changes(tmp_path):
    (tmp_path / "config.json").write_text("{}")
    (tmp_path / "model.safetensors").write_bytes((2).to_bytes(8, "little") + b"{}")
    assert find(tmp_path).spec.digest == "c3ce31fd5633b45d89247ac7ecfe1fc63f184bfb0c23fb06ef00103c6060b560"


def test_the_digest_covers_every_file_and_its_name(folder):
    digests = [find(folder).spec.digest]
    for name in ("config.json", "1_Pooling/config.json", *SHARDS):
        data = (folder / name).read_bytes()
        (folder / "new").write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
        (folder / "new").replace(folder / name)
        digests.append(find(folder).spec.digest)
    (folder / "merges.txt").rename(folder / "merged.txt")
    with pytest.raises(ConfigError, match=f"expected {digests[-1]}; restore"):
        find(folder, digest=digests[-1])
    assert len(set(digests)) == len(digests)


def test_a_folder_as_people_save_it_has_the_digest_of_the_clean_one(folder):
    digest = find(folder).spec.digest
    strays = ("README.md", ".DS_Store", "._config.json", "training_args.bin", "rng_state_0.pth", "all_results.json")
    for name in (*strays, "checkpoint-5/model.safetensors", ".git/hook.sh", "onnx/config.json", "cohort.csv"):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text("x")
    (folder / SHARDS[0]).symlink_to((folder / SHARDS[0]).rename(folder.parent / "blob"))
    assert find(folder.rename(folder.with_name("Modèle v1.5"))).spec.digest == digest


@pytest.mark.parametrize(
    ("name", "text", "words"),
    [
        ("1_Pooling/pytorch_model.bin", "", "weights only in '1_Pooling/pytorch_model.bin'"),
        ("1_Pooling/pytorch_model.bin.index.json", "{}", "weights only in '1_Pooling/pytorch_model.bin.index.json'"),
        ("model.safetensors.index.fp16.json", json.dumps({"weight_map": {"w": "merges.txt"}}), "lists 'merges.txt'"),
        ("adapter_config.json", "{}", "fedjob export --merge"),
        ("config (1).json", "{}", "'config (1).json', expected a name of"),
        ("config.json", None, "has no config.json"),
        (SHARDS[1], None, f"lists '{SHARDS[1]}'"),
        (SHARDS[1], POINTER, "git lfs pull"),
        (SHARDS[1], "", "incomplete or damaged"),
        ("model.safetensors.index.json", "[", "no valid weight_map"),
        ("model.safetensors.index.json", json.dumps({"weight_map": {"w": "merges.txt"}}), "lists 'merges.txt'"),
        ("model.safetensors.index.json", json.dumps({"weight_map": {"w": "/data/a.safetensors"}}), "lists '/data/"),
    ],
)
def test_an_unfit_folder_gets_an_error_that_names_the_file(folder, name, text, words):
    if text is None:
        (folder / name).unlink()
    else:
        (folder / name).write_text(text)
    with pytest.raises(ConfigError, match=f"^spec.model.base.path: base: .*{re.escape(words)}"):
        find(folder)


@pytest.mark.parametrize(
    ("sizes", "words"),
    [
        ({f"{n}.json": 1 for n in range(1023)}, "1025 files"),
        ({"a" * 124 + ".json": 1}, "at most 128"),
        ({"vocab.txt": 64 * MIB + 1}, "only weights may exceed"),
        ({"a/../../b.json": 1}, "expected a name of"),
        ({"a//b.json": 1}, "expected a name of"),
        ({"config.json/b.json": 1}, "within another file"),
        ({"b.safetensors": 2 << 40}, "expected at most"),
    ],
)
def test_names_counts_and_sizes_are_bounded(sizes, words):
    with pytest.raises(ConfigError, match=words):
        contents.check({"config.json": 2, "model.safetensors": 10, **sizes})


def test_validate_checks_the_folder(folder):
    spec = {"trainer": {"command": ["true"]}, "sites": [{"name": "a"}], "workflow": {"rounds": 1}}
    spec["model"] = {"base": {"path": folder.name}}
    file = folder.with_name("job.yaml")
    file.write_text(
        json.dumps(
            {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
        )
    )
    (folder / "head.pt").touch()
    done = CliRunner().invoke(app, ["validate", str(file)])
    assert "valid" in done.stdout
    assert "'head.pt'" in done.stderr
    (folder / SHARDS[1]).write_text(POINTER)
    done = CliRunner().invoke(app, ["validate", str(file)])
    assert done.exit_code == 2
    assert "git lfs pull" in done.output


@pytest.mark.parametrize(
    "names",
    [
        ["qformer_tokenizer/tokenizer.json", "qformer_tokenizer/special_tokens_map.json"],
        ["1_Router/query_0_Dense/config.json", "1_Router/query_0_Dense/model.safetensors"],
        ["prophetnet.tokenizer"],
        ["tokenizer.model.v3"],
        ["speaker_embeddings/v2/en_fine_prompt.npy"],
    ],
)
def test_what_libraries_save_is_delivered_as_format_2(folder, names):
    assert find(folder).spec.format is None
    add(folder, *names)
    found = find(folder)
    assert set(names) < set(found.bundle.names)
    assert (found.spec.format, found.warnings) == (2, ())


@pytest.mark.parametrize(
    "names",
    [
        ["model_index.json", "scheduler/scheduler_config.json", "unet/diffusion_pytorch_model.fp16.safetensors"],
        ["modules.json", "query_0_Transformer/model.safetensors", "router_config.json"],
        ["open_clip_config.json", "open_clip_model.safetensors"],
    ],
)
def test_a_model_of_another_library_needs_no_config_json(tmp_path, names):
    add(tmp_path, *names)
    assert find(tmp_path).bundle.names == names


@pytest.mark.parametrize(
    ("names", "named"),
    [
        (["pytorch_model.bin", "pytorch_model.bin.index.json"], "'pytorch_model.bin', 'pytorch_model.bin.index.json'"),
        (["zero_to_fp32.py", "latest", "global_step5/states.pt", "README.md"], "'latest', 'zero_to_fp32.py'"),
        (["colbert_linear.pt", "1_Pooling/vocab.bpe"], "'1_Pooling/vocab.bpe', 'colbert_linear.pt'"),
        (["data/patients.json", "data/notes/1.txt"], "'data/'"),
        (["best/config.json", "best/model.safetensors", "best/trainer_state.json"], "'best/'"),
        (["old/config.json", "old/pytorch_model.bin"], "'old/'"),
        (["original/consolidated.00.pth", "original/tokenizer.model"], "'original/'"),
    ],
)
def test_other_files_are_left_out_and_named(folder, names, named):
    digest = find(folder).spec.digest
    add(folder, *names)
    found = find(folder)
    assert found.spec.digest == digest
    [warning] = found.warnings
    assert warning.endswith(f" not {named}")


def test_a_pipeline_is_not_delivered_without_the_weights_of_a_component(tmp_path):
    add(tmp_path, "model_index.json", "unet/model.safetensors", "vae/config.json", "vae/diffusion_pytorch_model.bin")
    with pytest.raises(ConfigError, match=r"weights only in 'vae/diffusion_pytorch_model\.bin'"):
        find(tmp_path)


def test_a_model_of_sentence_transformers_needs_the_weights_of_its_modules_only(folder):
    add(folder, "modules.json", "backup/config.json", "backup/pytorch_model.bin")
    assert find(folder).warnings[0].endswith(" not 'backup/'")
    add(folder, "1_Router/query_0_Dense/pytorch_model.bin")
    with pytest.raises(ConfigError, match="weights only in '1_Router/query_0_Dense/"):
        find(folder)


def test_a_link_to_a_parent_and_a_huge_directory_are_named_but_not_read(folder):
    (folder / "1_Pooling/up").symlink_to(folder.parent)
    add(folder, *(f"scans/{number}_config.json" for number in range(1025)))
    assert find(folder).warnings[0].endswith(" not '1_Pooling/up', 'scans'")


def test_a_local_script_gets_the_files_of_a_site_and_no_copy_of_the_weights(folder, tmp_path):
    delivered = read_folder(folder)
    add(folder, "modeling_own.py", "data/patients.json")
    find(folder).fill(tmp_path / "view")
    assert read_folder(tmp_path / "view") == delivered
    assert (tmp_path / "view" / SHARDS[0]).samefile(folder / SHARDS[0])


def test_a_digest_of_format_1_still_finds_its_files(folder, tmp_path, caplog):
    (folder / "pytorch_model.bin.index.json").write_text(json.dumps({"weight_map": {"w": "pytorch_model-1.bin"}}))
    names = sorted(read_folder(folder))
    digest = Bundle.of_files(folder, names).compute_digests().base
    add(folder, "qformer_tokenizer/tokenizer.json")
    found = find(folder, digest=digest)
    assert (found.bundle.names, found.spec.format) == (names, None)
    assert "'qformer_tokenizer/'" in found.warnings[0]
    assert cache.verify(shutil.copytree(folder, tmp_path / "copy"), digest)[0].names == names
    assert "does not cover 'qformer_tokenizer/tokenizer.json'" in found.digest_warning
    assert not find(folder).digest_warning
    provide._verify_copy(tmp_path / "copy", digest)
    assert "does not cover 'qformer_tokenizer/tokenizer.json' in the site's copy" in caplog.text


@pytest.mark.parametrize("shard", ["merges.txt", "../other.bin", "/data/other.bin"])
def test_a_site_rejects_an_index_of_pickles_that_leads_to_a_file(folder, shard):
    (folder / "pytorch_model.bin.index.json").write_text(json.dumps({"weight_map": {"w": shard}}))
    with pytest.raises(ConfigError, match="none of its safetensors files"):
        Bundle.of_files(folder, read_folder(folder))
