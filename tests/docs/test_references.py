"""The references name all that is public, and the generated ones are current."""

import importlib
import re

import pytest

from harness.reference import api, job_warnings
from harness.reference.docstrings import markdown
from harness.reference.pages import FOLDER, PAGES
from harness.sources import ROOT, SOURCES
from harness.surface.python_api import MODULES, exported


@pytest.mark.integration
@pytest.mark.parametrize("name", PAGES)
def test_the_page_is_current(name):
    assert (FOLDER / name).read_text("utf-8") == PAGES[name](), "run: make references"


@pytest.mark.integration
def test_every_public_name_is_in_the_section_of_its_module():
    text = "".join((FOLDER / name).read_text("utf-8") for name in api.INTRODUCTIONS)
    sections = dict(re.findall(r"^## Module `([\w.]+)`\n(.*?)(?=^## |\Z)", text, re.M | re.S))
    missing = [
        f"{module}.{name}"
        for module in MODULES
        for name in exported(importlib.import_module(module))
        if not re.search(rf"`({module}\.)?{name}`", sections[module])
        and not (
            "like `fedjob.client`" in sections[module] and name in exported(importlib.import_module("fedjob.client"))
        )
    ]
    assert missing == []


@pytest.mark.integration
def test_the_list_of_warnings_is_that_of_the_source():
    listed = {reason for section in job_warnings.SECTIONS.values() for reason in section}
    indirect = {"ScriptWarning", "ScriptCutOff"}
    assert listed == job_warnings.find_reasons() | indirect


def test_arguments_become_a_list_and_examples_code():
    docstring = (
        "Send *it*. a, b: sizes [n]; default: 0.\nc: a `*`. Raises OSError.\n\n    send(1)\n\n    send(2)\n\nEnd."
    )
    assert markdown(docstring, ["a", "b", "c"]).split("\n\n") == [
        r"Send \*it\*.",
        "- `a`, `b`: sizes \\[n\\]; default: 0.\n- `c`: a `*`.",
        "Raises OSError.",
        "```python\nsend(1)",
        "send(2)\n```",
        "End.",
    ]


@pytest.mark.integration
def test_the_page_of_environment_variables_has_exactly_those_of_the_source():
    def variables(paths):
        return {name for path in paths for name in re.findall(r"\bFEDJOB_[A-Z0-9_]+", path.read_text("utf-8"))}

    sources = [*SOURCES, *ROOT.glob("charts/*/templates/*.*"), *ROOT.glob("images/**/Containerfile")]
    assert variables(sources) == variables([FOLDER / "environment.md"])
