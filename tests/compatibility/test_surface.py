"""Nothing that `surface.txt` records is removed or narrowed by accident."""

import importlib
import re

import pytest

from fedjob.server.state import formats
from harness.surface import current, python_api, snapshot

PAGE = (current.ROOT / "docs/reference/versioning.md").read_text("utf-8")


def test_everything_in_the_snapshot_is_still_offered():
    broken = sorted(snapshot.breaks(snapshot.read(), dict(current.entries())))
    assert not broken, "restore these, or add the step to CHANGELOG.md and run `make surface`:\n" + "\n".join(broken)


@pytest.mark.parametrize(
    ("before", "now", "said"),
    [
        ({}, None, "gone"),
        ({"required": ["a"]}, {"required": ["a", "b"]}, 'required was ["a"], is ["a", "b"]'),
        ({"position": 1}, {"position": 2}, "position was 1, is 2"),
        ({"position": 1}, {}, "position was 1, is unset"),
        ({"default": False}, {"default": True}, "default was false, is true"),
        ({"enum": ["A", "B"]}, {"enum": ["A"]}, 'enum was ["A", "B"], is ["A"]'),
        ({"type": ["integer", "string"]}, {"type": "string"}, 'type was ["integer", "string"], is "string"'),
        ({"maximum": 9}, {"maximum": 8}, "maximum was 9, is 8"),
        ({"minItems": 0}, {"minItems": 1}, "minItems was 0, is 1"),
        ({}, {"maxLength": 8}, "maxLength was unset, is 8"),
        ({"pattern": "ab"}, {"pattern": "abc"}, 'pattern was "ab", is "abc"'),
    ],
)
def test_what_narrows_is_a_break_and_the_reverse_of_a_bound_is_none(before, now, said):
    assert list(snapshot.breaks([("x", before)], {} if now is None else {"x": now})) == [f"x: {said}"]
    if said.startswith(("required", "enum", "type", "max", "min")):
        assert list(snapshot.breaks([("x", now)], {"x": before})) == []


def imports():
    """Yield each module that a page for users or an example imports, with the names that it takes."""
    pages = [path for path in current.ROOT.glob("docs/**/*.md") if "contributing" not in path.parts]
    scripts = [*current.ROOT.glob("examples/**/*.[pm][yd]"), *current.ROOT.glob("runtime/fedjob/cli/templates/*/*.py")]
    for path in (current.ROOT / "README.md", *pages, *scripts):
        text = path.read_text("utf-8")
        yield from ((module, ()) for module in re.findall(r"(?<![\w.] )\bimport (fedjob[\w.]*\w)", text))
        for module, names in re.findall(r"\bfrom (fedjob[\w.]*) import \(?\s*(\w+(?:,\s+\w+)*)", text):
            yield module, tuple(re.findall(r"\w+", names))


def test_whatever_the_docs_import_exists_and_is_public():
    found = set(imports())
    assert ("fedjob.workflows.peers", ("Train",)) in found
    # examples/privacy plays the server that keeps its uploads, for which there is no public interface.
    found.remove(("fedjob.client.connection", ("ServerConnection",)))
    for name, wanted in found:
        if wanted and all(f"{name}.{each}" in python_api.MODULES for each in wanted):  # public modules of a package
            continue
        assert name in python_api.MODULES
        offered = python_api.exported(importlib.import_module(name))
        assert [each for each in wanted if each not in offered and f"{name}.{each}" not in python_api.MODULES] == []


def test_the_page_lists_the_public_modules_and_the_formats():
    quoted = set(re.findall(r"`([\w.]+)`", PAGE))
    assert {*python_api.MODULES, *formats.RUN, *formats.SITE} - quoted == set()
