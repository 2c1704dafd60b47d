"""A CSV file is in UTF-8 or in the encoding that the caller names. No other is guessed."""

import gzip
import traceback

import pytest

pytestmark = pytest.mark.usefixtures("block_size")

CITIES = ["Radom", "Łódź", "Gdańsk", "Kraków"]
TEXT = "city,age\n" + "".join(f"{city},61\n" for city in CITIES)
REMEDIES = "save the file as CSV in UTF-8, or name its encoding, such as cp1250 or utf-16-le, with encoding="


@pytest.mark.parametrize(
    ("written", "named"),
    [
        ("utf-8", None),
        ("utf-8-sig", None),
        ("utf-8-sig", "utf-8"),
        ("cp1250", "cp1250"),
        ("iso8859-2", "latin2"),
        ("utf-16", "utf-16"),
        ("utf-16", "utf-16-le"),
        ("utf-16-be", "utf-16-be"),
    ],
)
@pytest.mark.parametrize("pack", [bytes, gzip.compress], ids=["plain", "gzip"])
def test_text_is_read_as_it_was_written(read, written, named, pack):
    found = read(pack(TEXT.encode(written)), encoding=named)
    assert found.to_dict("list") == {"city": CITIES, "age": [61] * 4}


@pytest.mark.parametrize(
    ("content", "named", "line"),
    [
        pytest.param(TEXT.encode("cp1250"), None, 3, id="Windows-1250"),
        pytest.param(TEXT.replace("\n", "\r\n").encode("cp1250"), None, 3, id="CRLF"),
        pytest.param(TEXT.replace("\n", "\r").encode("cp1250"), None, 3, id="CR"),
        pytest.param(gzip.compress(TEXT.encode("cp1250")), None, 3, id="gzip"),
        pytest.param(TEXT.encode() + "Köln,61\n".encode("cp1252"), None, 6, id="joined files"),
        pytest.param(TEXT.encode() + "Ł".encode()[:1], None, 6, id="cut inside a character"),
        pytest.param(TEXT.encode("utf-16"), None, 1, id="UTF-16"),
        pytest.param(TEXT.encode("utf-16-le"), None, 1, id="UTF-16 without a mark"),
        pytest.param("city,age\nRadom,61\n".encode("utf-16-be"), None, 1, id="UTF-16 that is valid UTF-8"),
        pytest.param(TEXT.encode("utf-16-le"), "utf-16", 1, id="byte order unknown"),
        pytest.param(TEXT.encode("utf-16") + b"x", "utf-16", 6, id="cut UTF-16"),
        pytest.param(TEXT.encode(), "ascii", 3, id="wrong name"),
    ],
)
def test_other_bytes_get_one_error_even_in_an_unused_column(read, content, named, line):
    with pytest.raises(ValueError, match="is not text") as error:
        read(content, ["age"], encoding=named)
    assert str(error.value) == f"own.csv: line {line} is not text in {named or 'UTF-8'}; {REMEDIES}"
    assert "UnicodeDecodeError" not in "".join(traceback.format_exception(error.value))  # it would quote a byte
