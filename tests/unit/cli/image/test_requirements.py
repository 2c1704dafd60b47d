"""What pip gets for the requirement files that projects have."""

import json

import pytest

from fedjob.cli.image.pip_settings import secrets
from fedjob.cli.image.requirements import collected
from fedjob.errors import ConfigError

HASH = "--hash=sha256:" + "0" * 64
BUILT = '[build-system]\nrequires = ["hatchling"]\n'
OWN = '[project]\nname = "my-net"\ndependencies = ["monai>=1"]\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_encodings_and_line_ends_change_nothing(project, encoding, newline):
    text = f"monai==1.5 \\\n  {HASH}  # für CT\n\npeft\n".replace("\n", newline)
    lines = collected(project({"requirements.txt": text.encode(encoding)}), [], []).lines
    assert [line.split() for line in lines] == [["monai==1.5", HASH], ["peft"]]


def test_includes_are_relative_to_their_file_and_may_form_a_circle(project):
    files = {
        "requirements.txt": "-r req\\base.txt\n--extra-index-url https://example.com/simple\n./wheels/a-1-py3-none-any.whl",
        "req/base.txt": "--constraint=pins.txt\n-r ../requirements.txt\n-e git+https://example.com/b.git#egg=b",
        "req/pins.txt": "peft<1",
        "wheels/a-1-py3-none-any.whl": "",
    }
    found = collected(project(files), [], [])
    assert found.lines == ["git+https://example.com/b.git#egg=b", "/build/archives/a-1-py3-none-any.whl"]
    assert (found.constraints, found.options) == (["peft<1"], ["--extra-index-url https://example.com/simple"])


@pytest.mark.parametrize(
    "line",
    [
        "fedjob",
        "FedJob>=9 ; python_version > '3'",
        f"fedjob==0.2.0 {HASH}",
        "fedjob @ file:///home/me/fedjob",
        "fedjob @ git+https://example.com/x.git@main",
        "-e git+https://example.com/x.git@abc#egg=fedjob",
        "git+https://example.com/org/fedjob.git@v1",
        "dist/fedjob-0.2.0-py3-none-any.whl",
        "-e ../clone",
        "# Editable install with no version control (fedjob==0.2.0)\n-e /gone",
    ],
)
def test_fedjob_is_that_of_the_base_image(project, line):
    folder = project(
        {"requirements.txt": f"{line}\nfedjob-tools", "../clone/pyproject.toml": "project.name = 'fedjob'"}
    )
    found = collected(folder, [], [])
    assert (found.lines, found.projects, found.archives) == (["fedjob-tools"], {}, {})


def test_extras_of_fedjob_are_kept_without_a_version(project):
    assert collected(project({"requirements.txt": "fedjob[trainers]==9"}), [], []).lines == ["fedjob[trainers]"]


@pytest.mark.parametrize(
    ("files", "lines", "projects"),
    [
        ({}, [], {}),
        ({"pyproject.toml": "[tool.ruff]"}, [], {}),
        ({"pyproject.toml": OWN + BUILT}, ["monai>=1"], {}),
        ({"pyproject.toml": OWN + BUILT, "src/my_net/__init__.py": ""}, ["monai>=1"], {".": True}),
        ({"pyproject.toml": OWN, "requirements.txt": "peft"}, ["peft", "monai>=1"], {}),
        ({"pyproject.toml": OWN, "requirements.txt": f"-e .\na==1 {HASH}"}, [f"a==1 {HASH}"], {".": True}),
        ({"pyproject.toml": '[project]\nname = "a"\ndynamic = ["dependencies"]'}, [], {".": False}),
        ({"pyproject.toml": OWN, "requirements.txt": "my_net==0.1"}, ["monai>=1"], {".": True}),
        (
            {"pyproject.toml": OWN, "requirements.txt": "-e git+ssh://git@example.com/a@1#egg=my_net"},
            ["monai>=1"],
            {".": True},
        ),
        ({"lib/setup.py": "", "requirements.txt": "-e lib"}, [], {"lib": False}),
        ({"setup.py": ""}, [], {".": False}),
        ({"setup.py": "", "requirements.txt": "-e .[gpu]"}, [], {".[gpu]": False}),
    ],
)
def test_a_projects_dependencies_come_before_its_code(project, files, lines, projects):
    found = collected(project(files), [], [])
    assert (set(found.lines), found.projects) == (set(lines), projects)


def test_poetry_is_translated_with_its_lock(project):
    text = """
        [tool.poetry]
        extras = {ct = ["e"]}
        source = [{name = "own", url = "https://example.com/simple", priority = "supplemental"}]
        [tool.poetry.dependencies]
        python = "^3.11"
        fedjob = "^0.2"
        a = "^1.2.3"
        b = {version = "^0.0.4", extras = ["x"], python = "<3.12"}
        c = "~1.2"
        d = {git = "git@example.com:org/d.git", tag = "v1"}
        e = {version = "*", optional = true}
        f = {version = "1.0", optional = true}
        [tool.poetry.group.dev.dependencies]
        pytest = "*"
    """
    lock = 'package = [{name = "a", version = "1.4"}, {name = "fedjob", version = "9"}]'
    found = collected(project({"pyproject.toml": text, "poetry.lock": lock}), [], ["ct"])
    assert found.lines == [
        "a>=1.2.3,<2",
        "b[x]>=0.0.4,<0.0.5 ; (python_version < '3.12')",
        "c>=1.2,<1.3",
        "d @ git+ssh://git@example.com/org/d.git@v1",
        "e",
    ]
    assert (found.constraints, found.options) == (["a==1.4"], ["--extra-index-url https://example.com/simple"])


def test_a_package_with_a_source_of_uv_never_comes_from_an_index(project):
    text = """
        [project]
        name = "own"
        dependencies = ["a", "b", "fedjob"]
        optional-dependencies = {all = ["own[ct]"], ct = ["c"]}
        [tool.uv]
        workspace = {members = ["my libs/*"]}
        sources = {a = {url = "https://example.com/a.zip"}, b = {workspace = true}, fedjob = {path = "../fedjob"}}
    """
    member = '[project]\nname = "b"\ndependencies = ["d"]'
    found = collected(project({"pyproject.toml": text, "my libs/b/pyproject.toml": member}), [], ["all"])
    assert (set(found.lines), found.projects) == ({"a @ https://example.com/a.zip", "c", "d"}, {"my libs/b": True})


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"requirements.txt": "a\nnumpy=1.26=py311"}, "line 2: numpy=1.26"),
        ({"requirements.txt": "six @ file:///croot/six/work"}, "line 1: .*pip list --format=freeze"),
        ({"requirements.txt": "-r gone.txt"}, "gone.txt: cannot read"),
        ({"requirements.txt": "-e ../lib", "../lib/setup.py": ""}, "outside the job's folder"),
        ({"requirements.txt": "a".encode("utf-16-le")}, "save it as UTF-8"),
        ({"pyproject.toml": "[project"}, "invalid TOML"),
        ({"pyproject.toml": "project.dependencies = 'a'"}, "not a list"),
    ],
)
def test_faults_are_named_with_their_file(project, files, words):
    with pytest.raises(ConfigError, match=words):
        collected(project(files), [], [])


def test_only_settings_for_indexes_reach_the_build(project):
    home = project({".config/pip/pip.conf": "[global]\nindex-url = https://a.example\nuser = true\nretries = 1"})
    environment = {"HOME": str(home), "PIP_RETRIES": "2", "TOKEN": "t", "OTHER": "o"}
    variables = json.loads(secrets(environment, ["https://${TOKEN}@b.example"])["variables"])
    assert {"PIP_INDEX_URL": "https://a.example", "PIP_RETRIES": "2", "TOKEN": "t"}.items() <= variables.items()
    assert not {"OTHER", "PIP_USER"} & variables.keys()
    with_links = environment | {"PIP_FIND_LINKS": "/wheels https://c.example"}
    assert json.loads(secrets(with_links, [])["variables"])["PIP_FIND_LINKS"] == "https://c.example"
    with pytest.raises(ConfigError, match="UNSET"):
        secrets(environment, ["${UNSET}"])
