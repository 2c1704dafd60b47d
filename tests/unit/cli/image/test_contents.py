"""Which files of a folder go into an image: code and configuration, but no data or secrets."""

import pytest

from fedjob.cli.image.contents import IGNORED, MAY_BE_DATA, OUTSIDE, SECRET, chosen
from fedjob.errors import ConfigError

KEY = "-----BEGIN PRIVATE KEY-----\\n" + "A" * 64


def contents(folder, *patterns, max_bytes=2**20):
    return chosen(folder, patterns, (), max_bytes)


def test_code_and_configuration_go_in_and_tool_output_is_not_even_named(project):
    wanted = ["train.py", "pkg/data/loader.py", "pkg/runs/__init__.py", "conf/defaults.json", "conf/data/ct.yaml"]
    noise = [".git/a.py", ".venv/a.py", "env/pyvenv.cfg", "env/a.py", "runs/01/a.py", "x.egg-info/a.cfg", ".env"]
    folder = project(
        dict.fromkeys(wanted + noise, "{}") | {"job.yaml": "apiVersion: fedjob.dev/v1\nkind: FederatedJob"}
    )
    found = contents(folder)
    assert (sorted(found.files), found.left_out) == (sorted(wanted), {})


@pytest.mark.parametrize(
    "files",
    [
        {"patients.csv": "name"},
        {"notes/0001.txt": "text"},
        {"weights.pt": b"\0"},
        {"data/cohort.json": "{}"},
        {"cohort.json": '[{"name": "x"}]'},
        {"cohort.json": '{"name": "x"}\n{"name": "y"}'},
        {"bundle.json": '{"resourceType": "Bundle"}'},
        {"labels.yaml": "a: 1\n" * 20_000},
        {f"cases/{n}.json": "{}" for n in range(11)},
    ],
)
def test_what_may_be_data_is_named_and_goes_in_only_when_asked_for(project, files):
    folder = project(files)
    found = contents(folder)
    assert (found.files, sorted(found.left_out[MAY_BE_DATA])) == ({}, sorted(files))
    assert sorted(contents(folder, next(iter(files)).partition("/")[0]).not_code) == sorted(files)


def test_configuration_with_a_password_stays_out(project):
    harmless = {"model.yaml": 'pad_token: "[PAD]"\npassword: ${DB_PASSWORD}\napi_key: null\n'}
    secret = {"db.yaml": "password: hunter22", "app.json": '{"apiKey": "0123456789"}', "kaggle.json": "{}"}
    found = contents(project(harmless | secret))
    assert (list(found.files), sorted(found.left_out[SECRET])) == (list(harmless), sorted(secret))


def test_keys_stay_out_even_if_a_pattern_matches_them(project):
    folder = project({"a/account.json": f'{{"key": "{KEY}"}}', "a/.env": "A=1", "a/id": KEY, "secrets.yaml": "a: 1"})
    project({"tox.ini": "index = https://me:password@example.com"})
    found = contents(folder, "a")
    assert (found.files, len(found.left_out[SECRET])) == ({}, 5)


@pytest.mark.parametrize(
    ("rules", "ignored"),
    [
        ({".gitignore": "\ufeffa.py\r\n"}, ["a.py", "lib/a.py"]),
        ({".gitignore": "a.py", "lib/.gitignore": "!a.py\nb.py"}, ["a.py", "lib/b.py"]),
        ({".dockerignore": "a.py"}, ["a.py"]),
        ({".dockerignore": "# all\n*\n!lib/\n**/b.py"}, ["a.py", "lib/b.py"]),
    ],
)
def test_ignore_files_apply_as_in_their_own_tools(project, rules, ignored):
    folder = project(dict.fromkeys(["a.py", "lib/a.py", "lib/b.py"], "") | rules)
    assert contents(folder).left_out == {IGNORED: ignored}
    assert "a.py" in contents(folder, "a.py").files


def test_links_never_bring_in_what_is_outside_or_left_out(project):
    folder = project({"lib/a.py": "", "patients.csv": "", "../private/b.py": ""})
    links = {
        "out": "../private",
        "b.py": "../private/b.py",
        "c.yaml": "patients.csv",
        "same": "lib",
        "a.py": "lib/a.py",
    }
    for name, target in {**links, "loop.py": "loop.py"}.items():
        (folder / name).symlink_to(target)
    found = contents(folder, "b.py")
    assert (sorted(found.files), found.links) == (["a.py", "lib/a.py"], {"same": "lib"})
    assert found.left_out[OUTSIDE] == ["b.py", "out"]


@pytest.mark.parametrize(
    ("pattern", "words"),
    [("*.bin", r"the largest: big.bin \(2.00 KiB\).*--max-mib"), ("no*", "matches no file"), ("../*", "expected a")],
)
def test_too_much_and_wrong_patterns_are_refused(project, pattern, words):
    with pytest.raises(ConfigError, match=words):
        contents(project({"big.bin": b"0" * 2048}), pattern, max_bytes=1024)
