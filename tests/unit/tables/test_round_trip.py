"""A frame that is written in any dialect, beside unrelated columns, is read back or rejected for a stated cause."""

import csv
import gzip
import io
import random
import re

import openpyxl
import pandas as pd
import pytest

from fedjob.tabular.tables import decoding

WORDS = ["north", "Müller", 'the "new" ward', "a, b; c", "two\nlines", "Total", "Subtotal", "007", "1,3", "=1+1"]
UNRELATED = [
    lambda draw: ",".join(map(str, sorted(draw.sample(range(1, 9), draw.randint(1, 2))))),  # ticked answers
    lambda draw: f"{draw.randint(0, 23)}.{draw.randint(0, 59):02}",  # times
    lambda draw: draw.choice(["250.83", "V57", "038.9"]),
    lambda draw: f"{draw.randint(1, 28)}.03.2024",
    lambda draw: draw.choice([*WORDS, "NA", "None", ""]),
    lambda draw: f"P-{draw.randint(0, 999):03}",
]


def draw_table(draw):
    """Return columns of numbers, each with its number of decimals, and a column of text."""
    rows = draw.choice([1, 3, 12, 60])
    numbers = {}
    for name in ["größe", "b", "c"][: draw.randint(2, 3)]:
        decimals, largest = draw.choice([0, 1, 2, 3, 3]), draw.choice([2, 900, 5000, 10**7])
        smallest = draw.choice([1, -largest])
        values = [round(draw.uniform(smallest, largest), decimals) + 0.0 for _ in range(rows)]
        numbers[name] = decimals, [None if row and draw.random() < 0.1 else value for row, value in enumerate(values)]
    # A row without any value is a blank line.
    return numbers, [None if value and draw.random() < 0.1 else draw.choice(WORDS) for value in numbers["b"][1]]


def arrange(draw, columns):
    """Return the rows of these columns and of some unrelated ones, in any order, perhaps below a title."""
    length = len(columns["ward"])
    others = {f"other {i}": [kind(draw) for _ in range(length)] for i, kind in enumerate(draw.sample(UNRELATED, 3))}
    names = [*columns, *list(others)[: draw.randint(0, 3)]]
    draw.shuffle(names)
    header = [name.upper() if name != "größe" and draw.random() < 0.2 else name for name in names]
    title = [["Export of March"], []] if draw.random() < 0.3 else []
    return [*title, header, *zip(*((columns | others)[name] for name in names), strict=True)]


def write_csv(draw, numbers, text):
    """Return a CSV file, and its decimal mark."""
    separator, decimal = draw.choice(",;\t|"), draw.choice(".,")
    group = draw.choice(["", "", "'", "\u00a0", ".,"[decimal == "."]])
    if (separator, group) == (",", "."):  # 1.200 between commas has decimals by definition
        group = ""
    marker = draw.choice(["", "NA", "NULL", "#N/A", "\\N"])
    marks = str.maketrans({".": decimal, ",": group})
    columns = {"ward": [marker if cell is None else cell for cell in text]}
    for name, (decimals, values) in numbers.items():
        columns[name] = [marker if value is None else f"{value:,.{decimals}f}".translate(marks) for value in values]
    quoting, end = draw.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]), draw.choice(["\n", "\r\n"])
    csv.writer(content := io.StringIO(), delimiter=separator, quoting=quoting, lineterminator=end).writerows(
        arrange(draw, columns)
    )
    encoding = draw.choice(["utf-8", "utf-8-sig", "utf-16", "cp1252"])
    encoded = content.getvalue().encode(encoding)
    return gzip.compress(encoded) if draw.random() < 0.1 else encoded, decimal, encoding


def write_workbook(draw, numbers, text):
    book = openpyxl.Workbook()
    for row in arrange(draw, {"ward": text} | {name: values for name, (_, values) in numbers.items()}):
        book.active.append(row)
    for row in book.active.iter_rows():
        for cell in row:
            cell.data_type = "s" if isinstance(cell.value, str) else cell.data_type  # "=1+1" is text
    book.save(content := io.BytesIO())
    return content.getvalue(), ".", None


def check_seed(read, monkeypatch, seed):
    """Return whether the file was read without `decimal`."""
    draw = random.Random(seed)
    monkeypatch.setattr(decoding, "BLOCK_BYTES", draw.choice([200, 1000, 2**19]))
    numbers, text = draw_table(draw)
    expected = pd.DataFrame({name: values for name, (_, values) in numbers.items()}, dtype=float)
    content, decimal, encoding = draw.choice([write_csv] * 9 + [write_workbook])(draw, numbers, text)
    try:
        found, at_once = read(content, list(numbers), text=["ward"], encoding=encoding), True
    except ValueError as e:
        if not re.search(r'column "(größe|b|c)": .* pass decimal=', str(e)):
            pytest.fail(f"seed {seed}: {e}")
        found, at_once = read(content, list(numbers), text=["ward"], encoding=encoding, decimal=decimal), False
    pd.testing.assert_frame_equal(found[list(numbers)], expected, check_exact=True, obj=f"seed {seed}")
    assert [None if pd.isna(cell) else cell for cell in found.ward] == text, f"seed {seed}"
    return at_once


@pytest.mark.integration
@pytest.mark.parametrize("seeds", [range(50), pytest.param(range(50, 2000), marks=pytest.mark.nightly)], ids=str)
def test_a_frame_is_read_back_or_an_error_names_the_argument_that_does_so(read, monkeypatch, seeds):
    at_once = sum(check_seed(read, monkeypatch, seed) for seed in seeds)
    assert at_once > 0.85 * len(seeds)
