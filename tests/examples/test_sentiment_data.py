"""The sentiment example's reader of CSV files."""

import runpy
from pathlib import Path

import pytest

read = runpy.run_path(str(Path(__file__).parents[2] / "examples/sentiment/data.py"))["read"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_text_is_read_as_it_was_written(encoding, end, tmp_path):
    lines = ["sentiment,confidence,text", 'Positive,0.5,"très bien, merci"', "", "negative,,übel"]
    (tmp_path / "t.csv").write_bytes(end.join(lines).encode(encoding))
    assert list(read(tmp_path / "t.csv")) == [("très bien, merci", 2, 0.5), ("übel", 0, 0.0)]


def test_another_encoding_is_not_guessed(tmp_path):
    (tmp_path / "t.csv").write_text("sentiment,text\nneutral,Łódź", "cp1250")
    with pytest.raises(UnicodeDecodeError):
        list(read(tmp_path / "t.csv"))
    assert list(read(tmp_path / "t.csv", "cp1250")) == [("Łódź", 1, 1.0)]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "no column sentiment or text"),
        ("sentiment;text\nneutral;hm", "no column sentiment or text"),
        ("text,sentiment\nhm,neutral\nwow,great", "line 3: expected a sentiment"),
        ("text,sentiment\nhm", "line 2: expected a sentiment"),
    ],
)
def test_a_table_of_another_shape_is_named(text, said, tmp_path):
    (tmp_path / "t.csv").write_text(text)
    with pytest.raises(ValueError, match=said):
        list(read(tmp_path / "t.csv"))
