"""Loading job files: an invalid file gives one line per problem, and no other error."""

import contextlib
import copy
import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from fedjob.jobfile import JobFileError, load, loads, to_yaml, validate
from fedjob.jobfile.load import MAX_FILE_BYTES
from fedjob.jobfile.parse import MAX_DEPTH
from harness.sampling import count_examples

HERE = Path(__file__).parent
TEN_LINES = (HERE / "ten-lines.yaml").read_text()
FULL = (HERE / "full.yaml").read_text()
FULL_DOCUMENT: dict[str, Any] = yaml.safe_load(FULL)

PLAIN_TOML = """\
apiVersion = "fedjob.dev/v1alpha1"
kind = "FederatedJob"
metadata.name = "digits"

[spec]
workflow.rounds = 10
trainer.command = ["python", "train.py"]
sites = [{ name = "hospital-a" }, { name = "hospital-b" }]
"""


def problems(text: str, source: str = "job.yaml") -> str:
    with pytest.raises(JobFileError) as error:
        loads(text, source)
    return str(error.value)


def edited(old: str, new: str) -> str:
    assert old in TEN_LINES
    return problems(TEN_LINES.replace(old, new))


def test_yaml_json_and_toml_give_the_same_job(tmp_path: Path) -> None:
    texts = {"yaml": TEN_LINES, "yml": TEN_LINES, "json": json.dumps(yaml.safe_load(TEN_LINES)), "toml": PLAIN_TOML}
    jobs = []
    for suffix, text in texts.items():
        path = tmp_path / f"job.{suffix}"
        path.write_text(text)
        jobs.append(load(path))
    assert jobs == [loads(TEN_LINES)] * 4


def test_a_job_survives_a_round_trip_through_yaml() -> None:
    job = validate(FULL_DOCUMENT)
    assert loads(to_yaml(job)) == job
    assert "train.py: |\n" in to_yaml(job)
    assert "roundTimeoutSeconds: 3600" in to_yaml(loads(TEN_LINES))


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        pytest.param(
            "rounds: 10",
            'rounds: "ten"',
            'job.yaml:5: spec.workflow.rounds: got "ten", expected an integer from 0 to 100000',
            id="a word is not a number",
        ),
        pytest.param(
            "rounds: 10",
            'rounds: "10"',
            'job.yaml:5: spec.workflow.rounds: got "10", expected an integer from 0 to 100000, without quotes',
            id="text is not a number",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 10.0",
            "job.yaml:5: spec.workflow.rounds: got 10.0, expected an integer from 0 to 100000, without a decimal point",
            id="a fraction is not a whole number",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: true",
            "job.yaml:5: spec.workflow.rounds: got true, expected an integer from 0 to 100000",
            id="a boolean is not a number",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: -1",
            "job.yaml:5: spec.workflow.rounds: got -1, expected an integer from 0 to 100000",
            id="a bound is named",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 010",
            "job.yaml:5: spec.workflow.rounds: got 010, expected a plain decimal number, or text in quotes",
            id="an ambiguous YAML number is rejected",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 1, stopWhen: {metric: loss, value: .nan}",
            "job.yaml:5: spec.workflow.stopWhen.value: got .nan, expected a number",
            id="NaN is not a number",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 10, close: Never",
            'job.yaml:5: spec.workflow.close: got "Never", expected Deadline or Quorum',
            id="the choices are listed",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 10, quorumm: 1",
            "job.yaml:5: spec.workflow.quorumm: unknown field, did you mean quorum?",
            id="a typo gets a suggestion",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 10, round_timeout_seconds: 1",
            "job.yaml:5: spec.workflow.round_timeout_seconds: unknown field, did you mean roundTimeoutSeconds?",
            id="a name in another case gets a suggestion",
        ),
        pytest.param(
            "  trainer",
            "  quorum: 1\n  trainer",
            "job.yaml:6: spec.quorum: unknown field, did you mean spec.workflow.quorum?",
            id="a field in the wrong place gets a suggestion",
        ),
        pytest.param(
            "rounds: 10",
            "rounds: 10, rounds: 11",
            "job.yaml:5: spec.workflow.rounds: duplicate field, first on line 5",
            id="a duplicate field is rejected",
        ),
        pytest.param(
            "hospital-b",
            "no",
            'job.yaml:9: spec.sites[1].name: got no, expected text; write "no"',
            id="a word that YAML reads as a boolean is shown as written",
        ),
        pytest.param(
            "[python, train.py]",
            "python train.py",
            'job.yaml:6: spec.trainer.command: got "python train.py", expected a list; write command: [python, train.py]',
            id="a command is a list",
        ),
        pytest.param(
            "  sites:",
            "  sites: 3\n  model:",
            "job.yaml:7: spec.sites: got 3, expected a list of 1 to 256 entries\n"
            "job.yaml:8: spec.model: got a list of length 2, expected a mapping with the fields base, initial, exchange, best, "
            "operatingPoint, deliver, masterWeights, rounding",
            id="several problems have a line each, in file order",
        ),
        pytest.param(
            "{rounds: 10}",
            "{round: 10}",
            "job.yaml:5: spec.workflow.round: unknown field, did you mean rounds?\n"
            "job.yaml:5: spec.workflow.rounds: missing, expected an integer from 0 to 100000",
            id="a misspelled field comes before the missing one",
        ),
        pytest.param(
            "{rounds: 10}",
            "",
            "job.yaml:5: spec.workflow: got nothing, expected a mapping with the fields type, rounds, quorum, "
            "clientsPerRound, close, roundTimeoutSeconds, maxExamples, seed, stopWhen, options",
            id="an empty mapping",
        ),
        pytest.param(
            "kind: FederatedJob",
            "kind: Deployment",
            'job.yaml:2: kind: got "Deployment", expected FederatedJob',
            id="another kind",
        ),
        pytest.param(
            "v1alpha1",
            "v1",
            'job.yaml:1: apiVersion: got "fedjob.dev/v1", expected fedjob.dev/v1alpha1',
            id="another version",
        ),
        pytest.param("kind: FederatedJob\n", "", "job.yaml:1: kind: missing, expected FederatedJob", id="no kind"),
        pytest.param(
            "spec:",
            "---\nspec:",
            "job.yaml:4: found a second document, expected only one job",
            id="a second document is rejected",
        ),
        pytest.param(
            "{rounds: 10}",
            "&w {rounds: 10, options: *w}",
            "job.yaml:5: spec.workflow.options: alias *w refers to no complete value above it",
            id="a value cannot contain itself",
        ),
        pytest.param(
            "{rounds: 10}",
            "{<<: {rounds: 10}}",
            "job.yaml:5: spec.workflow: merge key << is not supported; write out every field",
            id="no merge keys",
        ),
        pytest.param(
            "{rounds: 10}",
            "!!python/object:os.system {}",
            'job.yaml:5: spec.workflow: tag "tag:yaml.org,2002:python/object:os.system" is not supported',
            id="no tags",
        ),
        pytest.param(
            "spec:",
            "spec",
            "job.yaml:5:11: invalid YAML: while scanning a simple key, could not find expected ':'",
            id="a syntax error has a line and a column",
        ),
        pytest.param(
            "digits",
            '"di\\x01gits"',
            "job.yaml:3: metadata.name: got \"di\\u0001gits\", expected lower-case letters, digits and '-', starting "
            "with a letter and ending with a letter or digit (at most 40 characters)",
            id="control characters do not reach the terminal",
        ),
    ],
)
def test_an_error_has_the_position_the_value_and_what_is_expected(old: str, new: str, message: str) -> None:
    assert edited(old, new) == message


@pytest.mark.parametrize(
    ("source", "text", "message"),
    [
        pytest.param("j.json", '{"a": 1, "a": 2}', "j.json:1: a: duplicate field, first on line 1", id="twice"),
        pytest.param(
            "j.json",
            '{\n"a": }',
            "j.json:2:6: invalid JSON: Expecting value",
            id="a JSON syntax error has its place",
        ),
        pytest.param(
            "j.json",
            '{"apiVersion":\n"x", "kind":\t"Job"}',
            'j.json:1: apiVersion: got "x", expected fedjob.dev/v1alpha1\n'
            'j.json:2: kind: got "Job", expected FederatedJob',
            id="fields of a JSON file have lines",
        ),
        pytest.param(
            "j.toml",
            "a = 1\nb = [",
            "j.toml: invalid TOML: Invalid value (at end of document)",
            id="TOML, unfinished",
        ),
        pytest.param(
            "j.toml", "a = 1\na = 2\n", "j.toml:2:6: invalid TOML: Cannot overwrite a value", id="a TOML key twice"
        ),
        pytest.param(
            "job.yaml",
            "a:\n\tb: 1\n",
            "job.yaml:2:1: invalid YAML: found a tab; use spaces for indentation and before a value",
            id="a tab",
        ),
        pytest.param(
            "job.yaml",
            "a: \ud800",
            "job.yaml: contains a lone surrogate, which UTF-8 cannot encode",
            id="a surrogate",
        ),
        pytest.param("job.yaml", "", "job.yaml: empty, expected a FederatedJob", id="nothing"),
        pytest.param("job.yaml", "# only a remark\n", "job.yaml: empty, expected a FederatedJob", id="only a remark"),
        pytest.param("j.toml", "", "j.toml: empty, expected a FederatedJob", id="an empty TOML file"),
        pytest.param(
            "job.yaml",
            "- a",
            'job.yaml: got ["a"], expected a mapping with the fields apiVersion, kind, metadata, spec',
            id="a list",
        ),
        pytest.param(
            "job.txt",
            "",
            "job.txt: unknown file format, expected a name ending in .yaml, .yml, .json or .toml",
            id="another suffix",
        ),
    ],
)
def test_every_format_has_clear_errors(source: str, text: str, message: str) -> None:
    assert problems(text, source) == message


def test_an_invalid_list_entry_is_a_single_problem() -> None:
    assert edited("- name: hospital-a", "- name: Hospital").count("\n") == 0
    only = TEN_LINES[: TEN_LINES.index("    - name:")] + "    - name: Hospital\n"
    assert "spec.sites[0].name" in problems(only)
    assert "\n" not in problems(only)


def test_errors_in_a_toml_file_have_line_numbers() -> None:
    text = PLAIN_TOML.replace("rounds = 10", "rounds = -1")
    assert problems(text, "j.toml").startswith("j.toml:6: spec.workflow.rounds: got -1,")
    tables = '''apiVersion = "fedjob.dev/v1alpha1"
kind = "FederatedJob"
[metadata]
name = "digits"
labels = { a = """
[spec.workflow]
rounds = 7
""" }
[spec.workflow]
rounds = -1
[spec.trainer]
command = ["python", "train.py"]
[[spec.sites]]
name = "a"
[[spec.sites]]
name = "B"
'''
    found = problems(tables, "j.toml").splitlines()
    assert [line.split(": got")[0] for line in found] == [
        "j.toml:5: metadata.labels.a",
        "j.toml:10: spec.workflow.rounds",
        "j.toml:16: spec.sites[1].name",
    ]


@pytest.mark.parametrize("suffix", ["yaml", "json", "toml"])
def test_deep_nesting_is_rejected(suffix: str) -> None:
    for depth in (MAX_DEPTH + 1, 100_000):
        text = "[" * depth + "]" * depth
        assert "nested more than 32 levels deep" in problems(
            f"a = {text}" if suffix == "toml" else text, f"job.{suffix}"
        )


def test_exponential_aliases_are_rejected() -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 10)]
    assert problems("\n".join(lines)) == "job.yaml:5: more than 100000 values, with aliases expanded"


def test_an_alias_expands_to_its_value() -> None:
    text = TEN_LINES.replace("hospital-a", "hospital-a\n      env: &env [{name: A, value: x}]")
    job = loads(text.replace("hospital-b", "hospital-b\n      env: *env"))
    assert job.spec.sites[0].env == job.spec.sites[1].env != ()


def test_an_unreadable_file_is_reported_on_one_line(tmp_path: Path) -> None:
    broken = tmp_path / "broken.yaml"
    broken.write_bytes(b"a: 1\nb: \xff\n")
    large = tmp_path / "large.yaml"
    large.write_bytes(b"#" * (MAX_FILE_BYTES + 1))
    loop = tmp_path / "loop.yaml"
    loop.symlink_to(loop)
    expected = {
        tmp_path / "none.yaml": "{}: cannot read file: No such file or directory",
        tmp_path: "{}: not a regular file",
        broken: "{}:2: got the byte 0xff, expected UTF-8 text; save the file as UTF-8",
        large: "{}: larger than 1048576 bytes",
        loop: "{}: cannot read file: Too many levels of symbolic links",
    }
    for path, message in expected.items():
        with pytest.raises(JobFileError) as error:
            load(path)
        assert str(error.value) == message.format(path)
    with pytest.raises(JobFileError, match="no such file"):
        load("a\0b.yaml")


def test_a_long_list_of_problems_is_truncated() -> None:
    lines = problems("\n".join(f"x{n}: 1" for n in range(100))).splitlines()
    assert len(lines) == 21
    assert lines[-1] == "job.yaml: and 84 more"


SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(),
    st.text(max_size=20),
    st.sampled_from(["", "10", "[key]", "\x00", "\ud800", "é\u2028", "a" * 300, 10**70, "Quorum", "server"]),
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner, max_size=3),
    max_leaves=6,
)


def places(value: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    """Return all paths in a document, except that of the document itself."""
    pairs = list(value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ())
    return [found for key, inner in pairs for found in ((*path, key), *places(inner, (*path, key)))]


@st.composite
def mutated(draw: st.DrawFn) -> dict[str, Any]:
    """Draw the full document with a few values replaced, removed or renamed."""
    document = copy.deepcopy(FULL_DOCUMENT)
    for _ in range(draw(st.integers(1, 3))):
        found = places(document)
        if not found:
            break
        *parents, last = draw(st.sampled_from(found))
        place: Any = document
        for step in parents:
            place = place[step]
        match draw(st.sampled_from(["replace", "remove", "rename"])):
            case "replace":
                place[last] = draw(VALUES)
            case "remove":
                del place[last]
            case _ if isinstance(place, dict):
                place[draw(st.text(max_size=9) | st.sampled_from(["[key]", "rounds", "\ud800"]))] = place.pop(last)
    return document


def check(text: str, source: str) -> None:
    """Check that a text gives a job that survives a round trip, or printable errors of one line each."""
    try:
        job = loads(text, source)
    except JobFileError as error:
        lines = str(error).split("\n")
        assert 1 <= len(lines) <= 21
        assert all(line.startswith(source) and line.isprintable() for line in lines)
        assert all(len(line) < 700 for line in lines)
    else:
        assert loads(to_yaml(job)) == job


@pytest.mark.integration
@settings(max_examples=count_examples(300))
@given(mutated())
def test_a_mutated_document_is_a_job_or_a_clear_error(document: dict[str, Any]) -> None:
    written = json.dumps(document)
    check(written, "job.json")
    quick = yaml.SafeDumper if "\\ud800" in written else yaml.CSafeDumper  # LibYAML cannot write a lone surrogate
    check(yaml.dump(document, Dumper=quick, allow_unicode=False), "job.yaml")
    with contextlib.suppress(JobFileError):
        validate(document)


@pytest.mark.integration
@settings(max_examples=count_examples(300))
@given(
    st.sampled_from([TEN_LINES, json.dumps(FULL_DOCUMENT, indent=1), PLAIN_TOML, FULL]),
    st.sampled_from(["job.yaml", "job.json", "job.toml"]),
    st.data(),
)
def test_a_mutated_text_is_a_job_or_a_clear_error(text: str, source: str, data: st.DataObject) -> None:
    for _ in range(data.draw(st.integers(1, 3))):
        start = data.draw(st.integers(0, len(text)))
        end = start + data.draw(st.integers(0, 8))
        snippets = st.text(max_size=8) | st.sampled_from(
            ["*a", "&a ", "!!x ", "<<: ", "\t", "[", "{", "- ", ": ", "? ", "---\n"]
        )
        text = text[:start] + data.draw(snippets) + text[end:]
    check(text, source)


@settings(max_examples=count_examples(200))
@given(st.binary(max_size=200), st.sampled_from(["yaml", "json", "toml"]))
def test_arbitrary_bytes_are_a_clear_error(tmp_path_factory: pytest.TempPathFactory, data: bytes, suffix: str) -> None:
    path = tmp_path_factory.getbasetemp() / f"bytes.{suffix}"
    path.write_bytes(data)
    with pytest.raises(JobFileError) as error:
        load(path)
    assert str(error.value).isprintable() or "\n" in str(error.value)


@pytest.mark.integration
@settings(max_examples=count_examples(300))
@given(st.text(max_size=30).filter(lambda text: "\0" not in text))
def test_any_text_survives_a_round_trip(text: str) -> None:
    document = copy.deepcopy(FULL_DOCUMENT)
    document["metadata"]["annotations"] = {"note": text}
    document["spec"]["trainer"]["files"] = {"train.py": text}
    document["spec"]["trainer"]["env"] = [{"name": "A", "value": text}]
    job = validate(document)
    assert loads(to_yaml(job)) == job


@pytest.mark.parametrize("name", ["123", "1e3", "0123", "0x10"])
def test_quotes_are_suggested_only_if_they_help(name: str) -> None:
    """The name of a job must start with a letter, that of a site need not."""
    job = Path(__file__).with_name("ten-lines.yaml").read_text()
    said = problems(re.sub(r"name: [\w-]+", f"name: {name}", job, count=1))
    assert "starting with a letter" in said
    assert "write" not in said
    assert problems(re.sub(r"- name: [\w-]+", f"- name: {name}", job, count=1)).endswith(f'write "{name}"')


def with_aliases(text: str, times: int) -> str:
    """Return a job in which each of so many sites has one variable with this text."""
    first = f"{{name: first, env: &env [{{name: A, value: {text}}}]}}"
    sites = ", ".join([first, *(f"{{name: s{i}, env: *env}}" for i in range(times - 1))])
    spec = f"{{workflow: {{rounds: 1}}, trainer: {{command: [python, t.py]}}, sites: [{sites}]}}"
    return f"apiVersion: fedjob.dev/v1alpha1\nkind: FederatedJob\nmetadata: {{name: j}}\nspec: {spec}\n"


@pytest.mark.parametrize("text", ["x" * 30_000, "é" * 15_000], ids=["ASCII", "two bytes each"])
def test_text_that_aliases_repeat_counts_towards_the_size(text: str) -> None:
    assert len(loads(with_aliases(text, 34)).spec.sites) == 34
    assert "spec.sites[34].env: larger than 1048576 bytes, with aliases expanded" in problems(with_aliases(text, 35))


def test_names_that_aliases_repeat_count_too() -> None:
    text = f"a: &a {{? {'n' * 100_000} : 1}}\nb: &b [*a, *a, *a]\nc: [*b, *b, *b]"
    assert "larger than 1048576 bytes, with aliases expanded" in problems(text)


@pytest.mark.parametrize("space", ["\xa0", "\u202f", "\u3000"])
@pytest.mark.parametrize(
    ("source", "text", "line"),
    [
        ("job.yaml", "kind: FederatedJob\nspec:\n~~workflow: {rounds: 1}\n", 3),
        ("job.yaml", "spec:\n  suspend: true\n~~workflow:\n    rounds: 1\n  sites: []\n", 3),
        ("job.yaml", "apiVersion: v\nkind:~FederatedJob\nspec: {}\n", 2),
        ("job.yaml", "spec:\n  workflow:\n    rounds:~1\n    quorum: 1\n", 3),
        ("job.yaml", "spec:\n  workflow: {rounds:~1}\n", 2),
        ("job.yaml", "spec:\n  workflow: {rounds: 1,~quorum: 1}\n", 2),
        ("job.yaml", "spec:\n  sites:\n    -~name: a\n", 3),
        ("job.json", '{\n~"kind": "FederatedJob"}', 2),
        ("job.json", '{"kind":~"FederatedJob"}', 1),
        ("job.toml", "[spec]\nsuspend~= true\n", 2),
        ("job.toml", "[spec]\nsuspend =~true\n", 2),
    ],
)
def test_a_character_that_looks_like_a_space_is_named(source: str, text: str, line: int, space: str) -> None:
    said = problems(text.replace("~", space), source)
    assert said.startswith(f"{source}:{line}:")
    assert f"U+{ord(space):04X}" in said
    assert said.endswith("replace it with an ordinary space")


def test_a_no_break_space_within_a_value_is_text() -> None:
    assert loads(with_aliases("10\xa0mg", 1)).spec.sites[0].env[0].value == "10\xa0mg"


@pytest.mark.parametrize("text", ["// a job\n{}", '{"kind": "FederatedJob", /* why */ "spec": {}}', "{} # end"])
def test_a_comment_in_json_is_named(text: str) -> None:
    assert "invalid JSON: found a comment, which JSON does not allow; remove it" in problems(text, "job.json")


def test_quotes_are_not_advised_for_a_value_that_is_not_among_those_of_the_field() -> None:
    job = Path(__file__).with_name("private.yaml").read_text()
    assert problems(job.replace("Masks", "true")).endswith("expected None or Masks")
