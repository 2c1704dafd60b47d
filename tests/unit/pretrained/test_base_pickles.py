"""Pickles are recognized by their content, and vocabularies and weights are not taken for them."""

import bz2
import gzip
import io
import json
import lzma
import pickle
import tarfile
import zipfile
import zlib
from fractions import Fraction

import numpy as np
import pytest
from safetensors.numpy import save

from fedjob.errors import ConfigError
from fedjob.pretrained.bundle import Bundle
from harness.base_folders import write_base

PICKLE = pickle.dumps({"w": Fraction(1, 3)})
LEGACY_TORCH_MAGIC = 0x1950A86A20F9469CFC6C


def as_zip(member="archive/data.pkl"):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr(member, PICKLE)
    return buffer.getvalue()


def as_tar():
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("pickle"))
    return buffer.getvalue()


def as_array(array):
    buffer = io.BytesIO()
    np.save(buffer, array)
    return buffer.getvalue()


def as_safetensors(header, length):
    return length.to_bytes(8, "little") + json.dumps(header).encode().ljust(length)


PICKLES = {
    **{f"object-{protocol}": pickle.dumps(Fraction(1, 3), protocol) for protocol in range(6)},
    **{f"data-{protocol}": pickle.dumps({"w": [1.5]}, protocol) for protocol in range(6)},
    "no-stop": b"cbuiltins\nprint\n(S'x'\ntR and text",
    "second-of-a-stream": pickle.dumps(1, 0) + pickle.dumps(Fraction(1, 3), 0) + bytes(9),
    "hexadecimal-argument": b"I0x10\n0cbuiltins\nprint\n)R.",
    "after-a-long-string": b"V" + b"a" * 100_000 + b"\n0cbuiltins\nprint\n)R.",
    "zip": as_zip(),
    "zip-after-text": b"{}\n" + as_zip(),
    "tar": as_tar(),
    "objects-in-npy": as_array(np.array([{}], dtype=object)),
    **{module.__name__: module.compress(PICKLE) for module in (gzip, bz2, lzma, zlib)},
}


def check(folder, name, data):
    (write_base(folder) / name).write_bytes(data)
    return Bundle.of_folder(folder).names


@pytest.mark.parametrize("name", ["shard.model", "1_Pooling/vocab.txt", "head.safetensors"])
@pytest.mark.parametrize("kind", PICKLES)
def test_a_pickle_is_rejected_under_any_name(tmp_path, kind, name):
    with pytest.raises(ConfigError, match=f"{name} is a pickle"):
        check(tmp_path, name, PICKLES[kind])


@pytest.mark.parametrize(
    "data",
    [
        PICKLE,
        as_zip(),
        as_zip("pytorch_model-00001-of-00002/data.pkl"),
        *(pickle.dumps(LEGACY_TORCH_MAGIC, protocol) + PICKLE + bytes(8) for protocol in (1, 2)),
    ],
    ids=["pickle", "zip", "long-name", "legacy-1", "legacy-2"],
)
def test_a_pickle_in_a_tensor_is_rejected(tmp_path, data):
    with pytest.raises(ConfigError, match="pickle in the tensor 'state'"):
        check(tmp_path, "head.safetensors", save({"w": np.ones(3), "state": np.frombuffer(data, np.uint8)}))


def test_valid_safetensors_that_are_also_a_pickle_are_rejected(tmp_path):
    payload = b"\n0cbuiltins\nprint\n)R."
    header = {"w": {"dtype": "F32", "shape": [5], "data_offsets": [0, len(payload)]}}
    with pytest.raises(ConfigError, match="is a pickle"):
        check(tmp_path, "head.safetensors", as_safetensors(header, ord("V")) + payload)


@pytest.mark.parametrize(
    "data",
    [
        b".\n,\nthe\n",
        b"cat\ndog\n.\n",
        b"(\n)\n",
        b"N.\n",
        b"cat\ndog\ncow\nhen\nRed\nbird\n",
        b"x^2\nx^3\n",
        "xڭ\n".encode(),
        b"a" * 255 + b"\nmustard\n" * 50,
        b"cg00000029\n" * 10_000,
        b"IQ== 0\nIg== 1\nIw== 2\nJA== 3\n",
        b"\n\x0e\n\x05<unk>\x15\x00\x00\x00\x00\x18\x02",
        as_array(np.arange(6).reshape(2, 3)),
    ],
    ids=lambda data: ascii(data[:12]),
)
def test_a_vocabulary_that_begins_like_a_pickle_or_archive_is_accepted(tmp_path, data):
    assert "vocab.txt" in check(tmp_path, "vocab.txt", data)


@pytest.mark.parametrize("length", [0x0280, 0x0480, 0x0178, 0x088B1F, 0x5D, 0x6928, 0x016928, 0x2E0280])
def test_weights_whose_header_length_looks_like_a_magic_number_are_accepted(tmp_path, length):
    assert "head.safetensors" in check(tmp_path, "head.safetensors", as_safetensors({}, length))
