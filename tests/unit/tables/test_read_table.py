"""A CSV file as people save it gives the clean file's table, or an error that names the cause."""

from __future__ import annotations

import gzip
import re

import numpy as np
import pandas as pd
import pytest

HEAD = "id,größe,amount,y\n"
ROWS = "1,170.5,1200,0\n2,,34000,1\n3,181.25,-5,1\n4,165,1234567,0\n"
CLEAN = HEAD + ROWS
GERMAN = CLEAN.replace(",", ";").replace(".", ",")
EXPECTED = pd.DataFrame(
    {"y": [0, 1, 1, 0], "größe": [170.5, None, 181.25, 165], "amount": [1200, 34000, -5, 1234567]}, dtype=float
)
SAME = {
    "clean": CLEAN,
    "semicolons": GERMAN,
    "tabs": CLEAN.replace(",", "\t"),
    "padding": CLEAN.replace(",", " | "),
    "declared separator": "\ufeffsep=;\r\n" + GERMAN,
    "mark before a quote": CLEAN.replace("id", '\ufeff"id, own"'),
    "Windows": GERMAN.replace("\n", "\r\n").encode("utf-8-sig"),
    "old Mac": CLEAN.replace("\n", "\r"),
    "gzip": gzip.compress(CLEAN.encode()),
    "blank rows": CLEAN.replace("\n", "\n\n,,,\n"),
    "title": "Export, March\n\n" + GERMAN,
    "wide title": "Export,Ward A,March,2024\n" + CLEAN,
    "trailing separators": HEAD + ROWS.replace("\n", ",\n"),
    "repeated header": CLEAN.replace("\n3", f"\n\ufeff{HEAD}3"),
    "upper case": CLEAN.upper(),
    "decomposed umlaut": CLEAN.replace("ö", "o\u0308"),
    "number as a name": CLEAN.replace("id", "2024"),
    "other order and an index": EXPECTED.iloc[:, ::-1].to_csv(),
    "thousands": CLEAN.replace("1200", '"1,200"').replace("1234567", '"12,34,567"'),
    "German thousands": GERMAN.replace("1200", "1.200"),
    "Swiss and French thousands": GERMAN.replace("1200", "1'200").replace("34000", "34\u202f000"),
    "exponent": GERMAN.replace("34000", "3,40E+04"),
    "booleans": CLEAN.replace(",0\n", ",FALSE\n").replace(",1\n", ",True\n"),
    "German words": CLEAN.replace(",0\n", ",FALSCH\n").replace(",1\n", ",WAHR\n").replace(",,", ",#NV,"),
    "NA": CLEAN.replace(",,", ",#N/A,"),
    "note": CLEAN + "Source: registry,,,\n",
    "notes without separators": CLEAN + "\n(4 rows)\nconfidential\n",
    "signs": CLEAN.replace("1200", "+1200").replace("-5", "−5").replace("165", "165."),
    "padded quotes": CLEAN.replace(",1200", ', "1200"'),
    "SPSS": CLEAN.replace(",,", ",#NULL!,"),
    "Stata": CLEAN.replace(",,", ",.a,"),
    "date below a blank line": CLEAN + "\n2024-01-01,,,\n",
    "SAS": CLEAN.replace(",,", ",.A,"),
    "PostgreSQL": CLEAN.replace(",0\n", ",f\n").replace(",1\n", ",t\n").replace(",,", ",\\N,"),
    "row names of R": '"größe","amount","y"\n' + re.sub(r"(?m)^(\d)", r'"\1"', ROWS),
    "line break in a cell": CLEAN.replace("\n2,", '\n"a, b\nc, d, e",'),
}
REFUSED = {
    "total": (CLEAN + "Total,,1,2\n", "line 6 is labeled as a row of totals"),
    "total on top": (HEAD + "Total (n=4),,1,2\n" + ROWS, "line 2 is labeled as a row of totals"),
    "two totals": (2 * (CLEAN + "Total,,1,2\n"), "line 6 is labeled as a row of totals"),
    "means": (CLEAN + "Average:,172,3,0\n", "line 6 is labeled as a row of totals or means"),
    "unlabeled total": (CLEAN + ",516.75,1269762,2\n", "line 6 holds the sums"),
    "second header": (HEAD + ",cm,EUR,\n" + ROWS, "line 2 has text above columns of numbers"),
    "short row": (CLEAN + "5,170\n", "line 6 has 2 cells, expected 4"),
    "unquoted thousands": (CLEAN.replace("1200", "1,200"), "line 2 has 5 cells"),
    "rows that widen": (CLEAN + 9 * "1,2,3,4,5,6,7,8,9\n", "line 2 has 4 cells"),
    "a name too few": (CLEAN.removeprefix("id,"), "header in line 1 names 3 columns"),
    "open quote": (CLEAN.replace("\n2", '\n"secret'), "line 3: a quotation mark is not closed"),
    "ditto marks": (CLEAN.replace("\n2", '\n"').replace("\n4", '\n"'), "line 3: a stray quotation mark"),
    "quoted lines": (re.sub("(.+)", r'"\1"', CLEAN), "quotation marks around whole lines"),
    "no header": (ROWS, "add a header"),
    "header sorted into the rows": (ROWS + CLEAN, "line 1 has numbers above the header in line 5"),
    "second header in another order": (CLEAN + "id,amount,größe,y\n" + ROWS, "line 6 repeats the header"),
    "misspelled": (CLEAN.replace("amount", "amuont"), 'no column "amount"; the closest is "amuont"'),
    "same name": (CLEAN.replace("id", "y"), 'columns 1 and 4 are both named "y"'),
    "text": (GERMAN.replace("181,25", "secret"), 'line 4, column "größe": found text'),
    "yes": (CLEAN.replace(",1\n", ",yes\n"), "write yes and no as 1 and 0"),
    "misplaced thousands": (CLEAN.replace("1200", '"1 ,"'), 'line 2, column "amount": found text'),
    "infinity": (CLEAN.replace("1200", "inf"), 'line 2, column "amount"'),
    "account number": (CLEAN.replace("1200", "12345678901234567"), "too large for float64"),
    "both marks": (GERMAN.replace("170,5", "170.5"), "has a decimal comma, but line 2 a decimal point"),
    "ambiguous": ("y;größe;amount\n0;170;1.200\n", "can mark decimals or thousands"),
    "ambiguous beside codes": ("icd;y;größe;amount\n250.1;0;170;1.200\n", "can mark decimals or thousands"),
    "xlsx": (b"PK\x03\x04secret", "not an Excel workbook, or it is truncated"),
    "xls": (b"\xd0\xcf\x11\xe0secret", "an Excel workbook"),
    "row names or a trailing separator": ('"größe","amount","y"\n"a",1,2,\n"b",3,4,\n', "R's row names or end"),
    "SPSS": (b"$FL2secret", "an SPSS file"),
    "HTML named .xls": ("\n<html>secret", "an HTML or XML page"),
    "Parquet": (b"PAR1\x15secret", "Parquet file is truncated"),
    "cut inside a quoted cell": (CLEAN + '5,170,3,"1', "line 6: a quotation mark is not closed"),
    "truncated gzip": (gzip.compress(CLEAN.encode())[:-9], "truncated"),
    "empty": ("\n", "the file is empty"),
    "only a header": (HEAD, "no rows below the header"),
}


@pytest.mark.usefixtures("block_size")
@pytest.mark.parametrize("form", SAME)
def test_a_form_gives_the_clean_table(read, form):
    pd.testing.assert_frame_equal(read(SAME[form], list(EXPECTED)), EXPECTED, check_exact=True)


@pytest.mark.usefixtures("block_size")
@pytest.mark.parametrize("form", REFUSED)
def test_an_error_names_the_cause_and_quotes_no_cell(read, form):
    content, message = REFUSED[form]
    with pytest.raises(ValueError, match=f"^own.csv: .*{re.escape(message)}") as error:
        read(content, list(EXPECTED))
    assert "secret" not in str(error.value)


@pytest.mark.parametrize("style", [{}, {"sep": ";", "decimal": ","}, {"decimal": ","}, {"sep": "\t"}])
def test_every_bit_of_a_number_survives(read, style):
    random = np.random.default_rng(0)
    table = pd.DataFrame(random.normal(size=(200, 3)) * 10.0 ** random.integers(-20, 20, (200, 3)), columns=[*"abc"])
    pd.testing.assert_frame_equal(read(table.to_csv(index=False, **style)), table, check_exact=True)


def test_text_stays_as_written(read):
    content = "knee,zip,land,x\nTotal,01067,NA,1\nPartial,1.50,DE,2\nTotal,7,DE,2\n"
    found = read(content, text=["knee", "zip"], not_missing=["NA"])
    assert found.iloc[0].tolist() == ["Total", "01067", "NA", 1]
    assert read("c0\nv0\na;b\n").c0.tolist() == ["v0", "a;b"]


def test_names_that_differ_only_in_case_are_two_columns(read):
    assert read("t,T\n1,2\n", ["T", "t"]).iloc[0].tolist() == [2, 1]
    with pytest.raises(ValueError, match='no column "T"'):
        read("t,x\n1,2\n", ["T", "t"])


def test_arguments_settle_what_the_file_does_not(read):
    content = "вес:x\n1.200:1\n".encode("cp1251")
    for decimal, value in ((",", 1200), (".", 1.2)):
        assert read(content, ["вес"], decimal=decimal, separator=":", encoding="cp1251").iloc[0, 0] == value
    with pytest.raises(ValueError, match="does not fit decimal"):
        read(CLEAN, decimal=",")


def test_damage_raises_only_errors_of_its_own(read):
    random = np.random.default_rng(0)
    for _ in range(60):
        text = list(CLEAN[: random.integers(1, 2 * len(CLEAN))])
        for at in random.integers(len(text), size=3):
            text[at] = random.choice(list(',;"\n\r\t .\u200b'))
        try:
            read("".join(text))
        except ValueError as e:
            assert re.match("own.csv: (line|no |the file|columns)", str(e))  # noqa: PT017 - not every file fails
