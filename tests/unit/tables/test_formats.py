"""Excel workbooks and Parquet files give the table of the same CSV file."""

import datetime
import decimal
import io
import re
import uuid
import zipfile

import openpyxl
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

CSV = "id,gravity,ward,seen,ill\n1,1.015,north,2024-01-31,TRUE\n2,,NA,2024-02-01,FALSE\n3,1.025,007,,TRUE\n"
ROWS = [
    ["id", "gravity", "ward", "seen", "ill"],
    [1, 1.015, "north", datetime.datetime.fromisoformat("2024-01-31"), True],
    [2, None, "NA", datetime.datetime.fromisoformat("2024-02-01"), False],
    [3, 1.025, "007", None, True],
]


def write_workbook(edit=None, **sheets):
    book = openpyxl.Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    if edit:
        edit(book.worksheets[0])
    book.save(content := io.BytesIO())
    return content.getvalue()


def write_parquet(**columns):
    pq.write_table(pa.table(columns), content := io.BytesIO())
    return content.getvalue()


SAME = {
    "workbook": lambda: write_workbook(data=ROWS),
    "with a title, a margin and a note": lambda: write_workbook(
        data=[["Export"], [], *([None, *row] for row in ROWS), [], [None, "Source: registry"]]
    ),
    "with an empty sheet": lambda: write_workbook(empty=[], data=ROWS),
    "with a hidden sheet": lambda: write_workbook(
        lambda sheet: setattr(sheet, "sheet_state", "hidden"), old=ROWS[:2], data=ROWS
    ),
    "Parquet": lambda: pd.DataFrame(ROWS[1:], columns=ROWS[0], index=[5, 9, 2]).to_parquet(),
    "Parquet with categories": lambda: (
        pd.DataFrame(ROWS[1:], columns=ROWS[0]).astype({"ward": "category"}).to_parquet()
    ),
}


@pytest.mark.parametrize("form", SAME)
@pytest.mark.parametrize("arguments", [{}, {"columns": ["ill", "gravity"], "text": ["id", "ward"]}])
def test_a_format_gives_the_table_of_the_csv_file(read, form, arguments):
    pd.testing.assert_frame_equal(read(SAME[form](), **arguments), read(CSV, **arguments), check_exact=True)


def test_the_sheet_is_the_one_with_the_columns_or_the_named_one(read):
    content = write_workbook(codebook=[["name", "meaning"], ["id", "a number"]], data=ROWS, old=[["id", "x"], [9, 9]])
    assert len(read(content, ["id", "gravity"])) == 3
    assert read(content, sheet="Old").x[0] == 9
    with pytest.raises(ValueError, match="3 sheets of the workbook could hold the table; pass sheet="):
        read(content)
    with pytest.raises(ValueError, match='no sheet "new"'):
        read(content, sheet="new")


def test_only_numbers_that_are_typed_as_text_can_be_ambiguous(read):
    assert read(write_workbook(data=[["x"], [1.015], ["2,5"]])).x.tolist() == [1.015, 2.5]
    assert read(write_workbook(data=[["x"], [1.015]]), decimal=",").x[0] == 1.015
    with pytest.raises(ValueError, match=r'row 3, column "x": .* decimals or thousands'):
        read(write_workbook(data=[["x"], [1.5], ["1,200"]]))


@pytest.mark.parametrize(
    ("cell", "message"),
    [("=A2*2", "a formula has no saved result"), ("#DIV/0!", "found text"), (datetime.date(2024, 3, 1), "found text")],
)
def test_a_cell_without_a_number_is_not_taken_for_a_missing_one(read, cell, message):
    content = write_workbook(data=[["a", "b", "c"], [1, cell, 2], [2, "#N/A", 3]])
    with pytest.raises(ValueError, match=f'row 2, column "b": {message}'):
        read(content, ["b"])
    assert read(content, ["a"]).a.tolist() == [1, 2]
    assert read(content, ["b"], skip_lines=[2]).b.isna().all()


def test_a_merged_cell_holds_for_its_rows(read):
    content = write_workbook(lambda sheet: sheet.merge_cells("A2:A3"), data=[["id", "x"], [7, 1], [None, 2], [8, 3]])
    assert read(content).id.tolist() == [7, 7, 8]


def test_a_record_that_is_merged_over_two_rows_is_one_record(read):
    def merge(sheet):
        sheet.merge_cells("A2:A3")
        sheet.merge_cells("B2:B3")

    assert read(write_workbook(merge, data=[["id", "x"], [7, 1], [], [8, 3]])).id.tolist() == [7, 8]


def test_a_merged_header_of_two_rows_is_named(read):
    content = write_workbook(data=[["id", "vitals"], [None, "sbp", "bmi"], [1, 120, 22], [2, 130, 25]])
    with pytest.raises(ValueError, match="row 2 has text above columns of numbers"):
        read(content)


def test_the_zero_that_a_library_stores_for_a_formula_is_not_its_result(read):
    written = zipfile.ZipFile(io.BytesIO(write_workbook(data=[["a", "b"], [1, "=A2*2"]])))

    def store_zero(calculated):
        with zipfile.ZipFile(content := io.BytesIO(), "w") as archive:
            for name in written.namelist():
                part = re.sub(rb"</f><v ?/>|</f><v></v>", b"</f><v>0</v>", written.read(name))
                archive.writestr(name, part.replace(b'fullCalcOnLoad="1"', b"") if calculated else part)
        return content.getvalue()

    assert read(store_zero(calculated=True)).b[0] == 0
    with pytest.raises(ValueError, match="a formula has no saved result"):
        read(store_zero(calculated=False))


def test_the_total_row_of_an_excel_table_is_left_out(read):
    def add_table(sheet):
        sheet.add_table(openpyxl.worksheet.table.Table(displayName="T", ref="A1:B4", totalsRowCount=1))

    content = write_workbook(add_table, data=[["age", "n"], [61, 5], [44, 7], [52.5, 2]])
    assert (read(content).age.tolist(), len(read(content, all_rows=True))) == ([61, 44], 3)
    assert read(content, skip_lines=[-1]).age.tolist() == [61, 44]


def test_a_total_in_a_workbook_names_its_row(read):
    with pytest.raises(ValueError, match="row 5 is labeled as a row of totals"):
        read(write_workbook(data=[*ROWS, ["Total", 2.04]]))


def test_a_small_file_that_unpacks_to_a_large_one_is_rejected(read):
    with pytest.raises(ValueError, match="reach row 1,048,576 and column 16,384, exceeds the size limit"):
        read(write_workbook(lambda sheet: sheet.cell(1_048_576, 16_384, "x"), data=ROWS))
    with pytest.raises(ValueError, match="the unpacked workbook exceeds the size limit"):
        read(write_workbook(data=1000 * ROWS), max_bytes=2**20)
    for column in ([0] * 200_000, ["x" * 1000] * 2000):
        with pytest.raises(ValueError, match="the unpacked table exceeds the size limit"):
            read(write_parquet(x=column), max_bytes=2**20)


def test_another_zip_archive_is_named(read):
    with zipfile.ZipFile(content := io.BytesIO(), "w") as archive:
        archive.writestr("patients.csv", CSV)
    with pytest.raises(ValueError, match=r"a zip archive, but not an \.xlsx workbook; unpack it"):
        read(content.getvalue())


def test_types_of_parquet(read):
    content = write_parquet(
        price=[decimal.Decimal("1.100")], account=[2**60 + 1], nested=[[1]], infinite=[float("inf")]
    )
    assert read(content, ["price"], text=["account"]).iloc[0].tolist() == [1.1, str(2**60 + 1)]
    for name, message in (("account", "too large"), ("nested", "neither numbers"), ("infinite", "found text")):
        with pytest.raises(ValueError, match=f'column "{name}".* {message}'):
            read(content, [name])


def test_parquet_types_that_would_mislead_as_stored(read):
    columns = {
        "id": pa.array([uuid.UUID(int=1).bytes], pa.uuid()),
        "small": pa.array([0.3], pa.float32()),
        "stay": pa.array([86400], pa.duration("s")),
        "end": pa.array([datetime.datetime.fromisoformat("9999-12-31")]),
    }
    pq.write_table(pa.table(columns), content := io.BytesIO(), use_deprecated_int96_timestamps=True)
    assert read(content.getvalue()).iloc[0].tolist() == [str(uuid.UUID(int=1)), 0.3, "86400 s", "9999-12-31"]
