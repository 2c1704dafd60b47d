"""Which tokenizer files an export takes from the base model."""

import pytest

from fedjob.transport.objects.tokenizer_files import write_tokenizer
from harness.base_folders import read_folder, write_base


@pytest.mark.parametrize("changes", [None, {"merges.txt": {}}])
def test_an_export_has_every_tokenizer_and_vocabulary_of_the_base(tmp_path, changes):
    base = write_base(tmp_path / "base")
    (base / "qformer_tokenizer").mkdir()
    names = {"merges.txt", "prophetnet.tokenizer", "tokenizer.model.v3", "qformer_tokenizer/tokenizer.json"}
    for name in names:
        (base / name).write_text("{}")
    write_tokenizer(tmp_path / "export", changes, base)
    assert read_folder(tmp_path / "export").keys() == names
