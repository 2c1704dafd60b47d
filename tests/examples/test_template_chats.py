"""The template `huggingface` reads prompts and answers as people save them."""

from __future__ import annotations

import json
import runpy

import pandas as pd
import pytest

from fedjob.cli.new.catalog import FOLDER
from harness.templates import COMMON

PAIRS = [("Größe?", "None"), ("Code; please", "007"), ('Say "hi",\nthen stop', "1.50"), ("Total", "NA")]
RECORDS = [{"prompt": prompt, "completion": answer} for prompt, answer in PAIRS]
LINES = [json.dumps(record, ensure_ascii=False) for record in RECORDS]
TABLE = pd.DataFrame(RECORDS)
CHATS = [{"messages": [{"role": "user", "content": p}, {"role": "assistant", "content": a}]} for p, a in PAIRS]
WRITERS = {
    "plain.jsonl": lambda path: path.write_text("\n".join(LINES), "utf-8"),
    "notepad.JSONL": lambda path: path.write_text("\r\n\r\n".join(LINES), "utf-8-sig"),
    "powershell.json": lambda path: path.write_text(json.dumps(RECORDS, indent=2), "utf-16"),
    "numbers.json": lambda path: path.write_text("\n".join(LINES).replace('"1.50"', "1.50"), "utf-8"),
    "chats.jsonl": lambda path: path.write_text("\n".join(json.dumps(chat, indent=2) for chat in CHATS)),
    "chats.parquet": pd.DataFrame(CHATS).to_parquet,
    "indexed.csv": TABLE.to_csv,
    "excel.csv": lambda path: TABLE.to_csv(path, sep=";", index=False, encoding="utf-8-sig", lineterminator="\r\n"),
    "book.xlsx": lambda path: TABLE.to_excel(path, index=False),
}


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(COMMON)
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path))
    return runpy.run_path(str(FOLDER / "huggingface" / "data.py"))


def list_texts(examples: list[dict]) -> list[tuple]:
    return sorted(tuple(message["content"] for part in each.values() for message in part) for each in examples)


@pytest.mark.parametrize("name", WRITERS)
def test_every_format_gives_the_same_texts(name, data, tmp_path):
    WRITERS[name](tmp_path / f"data.{name}")
    train, test = data["load"]("sft")
    assert list_texts(train + test) == sorted(PAIRS)


def test_a_site_names_the_encoding_of_its_csv_file(data, tmp_path, monkeypatch):
    (tmp_path / "data.csv").write_text("prompt,completion\nКто починит?,ИТ\nГде?,Здесь\n", "cp1251")
    with pytest.raises(ValueError, match=r"data.csv: line 2 is not text in UTF-8; .* with DATA_ENCODING"):
        data["load"]("sft")
    monkeypatch.setenv("DATA_ENCODING", "cp1251")
    train, test = data["load"]("sft")
    assert list_texts(train + test) == [("Где?", "Здесь"), ("Кто починит?", "ИТ")]


def test_each_answer_of_a_conversation_is_an_example_on_the_same_side(data, tmp_path):
    (tmp_path / "data.json").write_text(json.dumps([{"messages": chat["messages"] * 2} for chat in CHATS]))
    train, test = map(list_texts, data["load"]("sft"))
    assert sorted(train + test) == sorted(PAIRS + [pair * 2 for pair in PAIRS])
    assert not {texts[0] for texts in train} & {texts[0] for texts in test}


def test_several_columns_form_the_prompt(data, tmp_path):
    data["PROMPT"][:] = ["instruction", "input"]
    (tmp_path / "data.csv").write_text("instruction,input,chosen,rejected\nAdd,1 2,3,4\nGreet,,Hi,No\n")
    train, test = data["load"]("dpo")
    assert list_texts(train + test) == [("Add\n\n1 2", "3", "4"), ("Greet", "Hi", "No")]


def test_a_misspelled_column_of_the_prompt_is_not_left_out(data, tmp_path):
    data["PROMPT"].append("contxt")
    (tmp_path / "data.json").write_text(json.dumps(RECORDS))
    with pytest.raises(ValueError, match='"contxt" is missing'):
        data["load"]("sft")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('{"prompt": "secret",}', "line 2 column"),
        ('{"question": "secret"}', 'record 2: "prompt" is missing'),
        ('{"prompt": "secret", "completion": ""}', '"completion" is missing or empty'),
        ('{"prompt": "secret", "completion": NaN}', '"completion": expected text'),
        ('{"messages": [{"from": "human", "value": "secret"}]}', 'with a "role"'),
        ('{"messages": [{"role": "user", "content": "secret"}]}', "has no answer"),
        (json.dumps({"prompt": "secret", "completion": CHATS[0]["messages"]}), "expected only the answer"),
        ('"secret"', "expected an object"),
    ],
)
def test_a_wrong_record_is_named_but_not_quoted(line, message, data, tmp_path):
    (tmp_path / "data.jsonl").write_text(f"{LINES[1]}\n{line}\n")
    with pytest.raises(ValueError, match=message) as raised:
        data["load"]("sft")
    assert "secret" not in str(raised.value)
