"""What the reader infers: decimal marks, types, missing values, totals and notes. Each has an override."""

import gzip
import os

import numpy as np
import pytest

import fedjob

NAN = pytest.approx(np.nan, nan_ok=True)
AMBIGUOUS = 'column "x": .* can mark decimals or thousands; pass decimal='


def lines(*rows, separator=","):
    return "".join(separator.join(row.split("|")) + "\n" for row in rows)


@pytest.mark.parametrize("separator", "\t;")
@pytest.mark.parametrize("codes", ["1,3", "8.30", "250.83"])
@pytest.mark.parametrize("cell", ["1.015", "1,015"])
@pytest.mark.parametrize("columns", [None, ["x"]])
def test_an_undeclared_column_never_decides_the_decimal_mark(read, separator, codes, cell, columns):
    content = lines("codes|x", f"{codes}|{cell}", separator=separator)
    with pytest.raises(ValueError, match=AMBIGUOUS):
        read(content, columns)
    assert read(content, columns, decimal=cell[1]).x[0] == 1.015
    assert read(content, columns, decimal=".,"[cell[1] == "."]).x[0] == 1015


def test_between_commas_a_point_marks_decimals_whatever_unused_columns_hold(read):
    assert read('codes,x\n"1,3",1.015\n', ["x"]).x[0] == 1.015


@pytest.mark.parametrize(("other", "value"), [("24.2", 1.015), ("24,2", 1015)])
def test_columns_that_are_declared_numeric_share_their_decimal_mark(read, other, value):
    assert read(lines("bmi|x", f"{other}|1.015", separator="\t"), ["bmi", "x"]).x[0] == value


@pytest.mark.parametrize("columns", [None, ["x"]])
def test_semicolons_with_decimal_commas_settle_a_comma_but_never_a_point(read, columns):
    assert read("a;x\n235,6;234,289\n", columns).x[0] == 234.289
    with pytest.raises(ValueError, match=AMBIGUOUS):
        read("a;x\n235,6;1.015\n", columns)


@pytest.mark.parametrize("separator", ",;")
def test_numbers_that_look_grouped_are_not_read_as_decimals(read, separator):
    with pytest.raises(ValueError, match=AMBIGUOUS):
        read(lines("time|x", "8.30|3.450", "9.15|980", separator=separator), ["time", "x"])


@pytest.mark.usefixtures("block_size")
def test_one_late_number_settles_its_column(read):
    assert read("x;y\n" + 50 * "1.200;1\n" + "0,5;1\n").x.tolist() == 50 * [1200] + [0.5]


@pytest.mark.parametrize("cells", [("250.83", "V57", "038.9"), ("1", "2", "<5"), ("1", "2", "12345678901234567")])
def test_without_a_list_a_column_with_other_cells_than_numbers_is_text(read, cells):
    found = read(lines("age|x", *(f"{60 + i}|{cell}" for i, cell in enumerate(cells))))
    assert found.to_dict("list") == {"age": [60, 61, 62], "x": list(cells)}


def test_a_site_with_only_women_keeps_its_letter(read):
    assert read("sex,age\nf,61\nf,70\n").sex.tolist() == ["f", "f"]


@pytest.mark.parametrize("marker", ["NA", '"NA"', "NULL", "\\N", "#N/A", "#NULL!", "?", ".", "None", " "])
def test_a_marker_holds_in_every_column(read, marker):
    content = lines("id|age|smoking", f"1|{marker}|never", f"2|55|{marker}")
    for found in (read(content), read(content, ["id", "age"], text=["smoking"])):
        assert found.isna().to_dict("list") == {"id": [False] * 2, "age": [True, False], "smoking": [False, True]}


def test_none_is_a_category_unless_numbers_use_it(read):
    assert read("age,complication\n61,None\n,Leak\n").complication.tolist() == ["None", "Leak"]


def test_added_markers_match_by_value_and_in_text(read):
    content = lines("x|y|ward", "-999|0|-999", "-999,0|-999|unknown", "unknown|5|A", "1,5|0|-9990", separator=";")
    found = read(content, ["x", "y"], text=["ward"], missing=[-999, "unknown"])
    assert found.to_dict("list") == {"x": [NAN, NAN, NAN, 1.5], "y": [0, NAN, 5, 0], "ward": found.ward.tolist()}
    assert found.ward.dropna().tolist() == ["A", "-9990"]
    assert read("x,y\n0,0\n", missing={"y": [0]}).iloc[0].tolist() == [0, NAN]
    with pytest.raises(ValueError, match='no column "z", which missing= names'):
        read("x,y\n0,0\n", missing={"z": [0]})


ORDINARY = {
    "kinds of surgery": ["Total|61|0", "Subtotal|55|1", "Proximal|44|0", "Subtotal|77|0", "Total|59|0"],
    "one total resection, last": ["Partial|61|0", "Partial|55|1", "Wedge|44|0", "Total|88|1"],
    "a grade": ["Good|60|0", "Poor|62|1", "Good|61|0", "Average|61|0"],
    "a name": ["Smith|61|0", "Mean|55|1", "Jones|44|0"],
    "one sum by chance": ["A|61|3", "A|50|5", "Total|44|8", "B|70|2"],
    "an unlabeled sum by chance": [f"P{i}|{60 + i}|{i % 2}" for i in range(12)] + ["P12|50|6"],
    "a record without values": ["N-001|61|0", "N-002|55|1", "N-003||"],
    "a long name without values": ["Ann Lee|61|0", "Bo Wu|55|1", "Maria de la Cruz||"],
    "a comment between records": ["N-001|61|0", "not yet seen||", "N-003|55|1"],
}
SUMMARIES = {
    "total of categories": (["North|10|1", "South|20|3", "North|5|0", "Total|35|4"], 5),
    "total on top": (["Total|35|4", "North|10|1", "South|20|3", "North|5|0"], 2),
    "subtotals": (["A|10|1", "A|20|3", "Subtotal|30|4", "B|5|1", "B|6|1", "Subtotal|11|2"], 4),
    "rounded means": (["A|61|0", "A|55|1", "B|44|0", "Mean|53.3|0.33"], 5),
    "in the second column": (["1|a|1", "2|b|2", "3|a|4", "|Total|7"], 5),
    "another label": (["A|10|1", "A|20|3", "B|5|2", "All|35|6"], 5),
}


@pytest.mark.parametrize("kind", ORDINARY)
@pytest.mark.parametrize("arguments", [{}, {"columns": ["a"]}, {"columns": ["b"], "text": ["kind"]}])
def test_an_ordinary_row_is_read(read, kind, arguments):
    assert len(read(lines("kind|a|b", *ORDINARY[kind]), **arguments)) == len(ORDINARY[kind])


@pytest.mark.parametrize("kind", SUMMARIES)
@pytest.mark.parametrize("arguments", [{}, {"columns": ["b"]}, {"columns": ["b"], "text": ["kind"]}])
def test_a_summary_is_rejected_unless_the_caller_decides(read, kind, arguments):
    rows, line = SUMMARIES[kind]
    content = lines("kind|a|b", *rows)
    with pytest.raises(ValueError, match=rf"line {line} .* skip_lines=\[{line}\], or pass all_rows=True"):
        read(content, **arguments)
    assert len(read(content, all_rows=True, **arguments)) == len(rows)
    assert len(read(content, skip_lines=[line], all_rows=True, **arguments)) == len(rows) - 1


@pytest.mark.usefixtures("block_size")
def test_the_caller_can_state_the_layout(read):
    content = 'Ward "A\n1,2,3\n2023,x,2025\nn,cm,kg\n1,2,3\n4,5,6\nTotal,7,9\n\nsigned; sealed, sent\n'
    found = read(content, header_line=3, skip_lines=[4, -2, -1])
    assert found.to_dict("list") == {"2023": [1, 4], "x": [2, 5], "2025": [3, 6]}
    assert read("id,a,b\n1,2,3\nlost to follow-up,,\n", all_rows=True).id.tolist() == ["1", "lost to follow-up"]


@pytest.mark.usefixtures("block_size")
def test_an_error_names_the_line_after_blank_lines_and_line_breaks(read):
    content = 'note,x\r\n"a\r\nb",1\r\n\r\n' + 20 * "c,2\r\n" + "d,?!\r\n" + 5 * "c,2\r\n"
    with pytest.raises(ValueError, match='line 25, column "x"'):
        read(content, ["x"])


def test_a_last_word_in_a_wanted_column_is_not_taken_for_a_note(read):
    content = "crp,age,y\n1,61,0\n2,55,1\n3,70,0\nnot measured,,\n"
    with pytest.raises(ValueError, match='line 5, column "crp": found text'):
        read(content, ["crp", "age"])
    assert read(content, ["age"], text=["crp"]).crp[3] == "not measured"


def test_a_skipped_line_may_have_an_open_quote(read):
    assert read('"title\nx,y\n1,2\n"oops,3\n4,5\n', skip_lines=[1, 4]).x.tolist() == [1, 4]


def test_one_wanted_name_finds_the_header_below_a_wide_title(read):
    assert read("Export,Ward A,March\nid,age,y\n1,61,0\n", ["age"]).age.tolist() == [61]
    assert read(";age\n0;61,5\n", ["age"]).age.tolist() == [61.5]  # one column and pandas' index


def test_the_size_limit_holds_before_a_file_is_read(read, tmp_path):
    (path := tmp_path / "large.csv").touch()
    os.truncate(path, 2**40)
    with pytest.raises(ValueError, match=r"large.csv: the file exceeds the size limit of 2.00 GiB; .* max_bytes="):
        fedjob.read_table(path)
    packed = gzip.compress(b"x\n" + 2**20 * b"1\n")
    with pytest.raises(ValueError, match="the unpacked file exceeds the size limit of 1"):
        read(packed, max_bytes=2**20)
    assert len(read(packed, max_bytes=2**22)) == 2**20


def test_a_pipe_is_read():
    out, into = os.pipe()
    os.write(into, b"x,y\n1,2\n")
    os.close(into)
    assert fedjob.read_table(f"/dev/fd/{out}").iloc[0].tolist() == [1, 2]
    os.close(out)


@pytest.mark.parametrize(
    "wrong",
    [
        {"header_line": 0},
        {"max_bytes": 0},
        {"skip_lines": 3},
        {"missing": [None]},
        {"not_missing": "NA"},
        {"encoding": "x"},
        {"encoding": "hex"},
        {"encoding": 1250},
        {"sheet": 0},
    ],
    ids=str,
)
def test_a_wrong_argument_is_named(read, wrong):
    with pytest.raises((TypeError, ValueError), match=rf"^read_table\(\): {next(iter(wrong))} is "):
        read("x\n1\n", **wrong)
