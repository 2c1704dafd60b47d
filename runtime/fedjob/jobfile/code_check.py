"""What keeps a job's Python files from starting at a site, as far as their text shows.  PURE

It follows the imports from the files that the job names, so an unused file may be broken. A finding is fatal only if the
job is certain to fail.
"""

from __future__ import annotations

import ast
import posixpath
import re
import warnings
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ..api.v1alpha1.job import JobSpec
from ..api.v1alpha1.workflows.custom import file_of
from . import default_image

_PYTHON = re.compile(r"python(3[0-9.]*)?")
_LAUNCHERS = frozenset({"torchrun", "accelerate", "torch.distributed.run", "torch.distributed.launch"})
# Since Python 3.14: lazy imports, and unpacking in comprehensions.
_LATER_SYNTAX = re.compile(r"^\s*lazy |[\[({]\s*\*.*\bfor\b")
_MAIN_GUARD = "__name__ == '__main__'"


@dataclass(frozen=True)
class Finding:
    """A line for the user. subject: what is missing or wrong."""

    message: str
    is_fatal: bool = False
    subject: Literal["File", "Workflow", "Package", "Syntax"] = "File"


@dataclass(frozen=True)
class _Use:
    """A file that the job runs. root: the first folder of sys.path. is_certain: no condition or handler guards it.

    is_at_server: it belongs to the workflow, whose packages are those of an image that the hub chooses.
    """

    file: str
    root: str
    is_certain: bool = True
    is_main: bool = False
    is_at_server: bool = False


def check_files(spec: JobSpec, unsent: Collection[str] = ()) -> list[Finding]:
    """Return the findings in spec.trainer.files. unsent: the other files of the job's folder."""
    return list(dict.fromkeys(_Check(spec, unsent).run()))


class _Check:
    def __init__(self, spec: JobSpec, unsent: Collection[str]) -> None:
        self._spec = spec
        self._files = spec.trainer.files
        self._unsent = unsent
        self._pending: deque[_Use] = deque()
        variables = (*spec.trainer.env, *(each for site in spec.sites for each in site.env))
        sets_path = any(each.name == "PYTHONPATH" for each in variables)
        self._knows_packages = spec.trainer.image is None and not sets_path
        self._may_extend_path = sets_path or any("sys.path" in text for text in self._files.values())

    def run(self) -> Iterator[Finding]:
        yield from self._enter()
        seen = set()
        while self._pending:
            use = self._pending.popleft()
            if use not in seen:
                seen.add(use)
                yield from self._check_file(use)

    def _enter(self) -> Iterator[Finding]:
        """Queue the files that the job names."""
        if workflow := file_of(self._spec.workflow):
            yield from self._enter_file("spec.workflow.file", workflow, is_main=False)
        if not self._files:
            return  # the code is in the image
        for site in self._spec.sites:
            script, module = _find_program([*self._spec.trainer.command, *site.args])
            if script and not script.startswith(("/", "../")):
                yield from self._enter_file("spec.trainer.command", posixpath.normpath(script), is_main=True)
            elif module:
                yield from self._follow("spec.trainer.command", module, ["__main__"], _Use("", "", is_main=True))
        initial = self._spec.model.initial
        if initial is not None and initial.object is not None:
            yield from self._follow("spec.model.initial.object", initial.object.partition(":")[0], [], _Use("", ""))

    def _enter_file(self, field: str, file: str, *, is_main: bool) -> Iterator[Finding]:
        if file in self._files:
            self._pending.append(_Use(file, posixpath.dirname(file), is_main=is_main, is_at_server=not is_main))
        else:
            remedy = f"add --include {file}" if file in self._unsent else "add the file, or correct its name"
            message = f"{field}: {file} is not among the files that are sent; {remedy}"
            yield Finding(message, is_fatal=True, subject="File" if is_main else "Workflow")

    def _check_file(self, use: _Use) -> Iterator[Finding]:
        try:
            tree = _parse(self._files[use.file])
        except SyntaxError as e:
            yield from self._judge_syntax(use, e)
            return
        except ValueError, RecursionError, MemoryError:  # beyond this parser's limits
            return
        certain = set(_list_unguarded(tree, is_main=use.is_main)) if use.is_certain else set()
        for node in ast.walk(tree):
            importer = replace(use, is_certain=node in certain, is_main=False)
            if isinstance(node, ast.Import):
                for alias in node.names:
                    yield from self._follow(f"{use.file}:{node.lineno}", alias.name, [], importer)
            elif isinstance(node, ast.ImportFrom):
                module = "." * node.level + (node.module or "")
                members = [alias.name for alias in node.names]
                yield from self._follow(f"{use.file}:{node.lineno}", module, members, importer)

    def _judge_syntax(self, use: _Use, error: SyntaxError) -> Iterator[Finding]:
        message = f"{use.file}:{error.lineno or 1}: {type(error).__name__}: {error.msg}"
        may_be_later = _LATER_SYNTAX.search(error.text or "") or "Python 3" in error.msg
        has_default_image = self._spec.trainer.image is None
        if not may_be_later:
            # The job's own image may have a Python with syntax that nobody knows yet.
            yield Finding(message, is_fatal=use.is_certain and has_default_image, subject="Syntax")
        elif use.is_certain and has_default_image:
            version = ".".join(map(str, default_image.PYTHON))
            yield Finding(f"{message}; the default image has Python {version}", subject="Syntax")

    def _follow(self, place: str, module: str, members: Sequence[str], importer: _Use) -> Iterator[Finding]:
        """Queue the job's files that an import runs, and report one that fails."""
        path = module.lstrip(".").replace(".", "/")
        roots = self._list_roots(module, importer)
        root = next((each for each in roots if _has_module(self._files, posixpath.join(each, path))), None)
        if root is None:
            if importer.is_certain and self._knows_packages:
                yield from self._judge_missing(place, module, roots, importer)
            return
        steps = path.split("/")
        paths = [posixpath.join(root, *steps[:depth]) for depth in range(1, len(steps) + 1)]
        for each in (*paths, *(posixpath.join(root, path, member) for member in members)):
            if file := _find_file(self._files, each):
                self._pending.append(replace(importer, file=file))
            elif importer.is_certain and (file := _find_file(self._unsent, each)):
                yield Finding(f"{place}: {file} is not sent; add --include {file}")

    def _list_roots(self, module: str, importer: _Use) -> list[str]:
        if level := len(module) - len(module.lstrip(".")):
            return ["/".join(importer.file.split("/")[:-level])]
        if default_image.has_module(module.partition(".")[0]):
            return [importer.root]
        if not self._may_extend_path:
            return [importer.root, ""]
        folders = {name[:end] for name in self._files for end, character in enumerate(name) if character == "/"}
        return [importer.root, "", *sorted(folders)]

    def _judge_missing(self, place: str, module: str, roots: Sequence[str], importer: _Use) -> Iterator[Finding]:
        package = module.partition(".")[0]
        if default_image.has_module(package):
            return
        paths = (posixpath.join(root, module.lstrip(".").replace(".", "/")) for root in roots)
        unsent = next(filter(None, (_find_file(self._unsent, path) for path in paths)), "")
        if unsent:
            yield Finding(f"{place}: {unsent} is not sent; add --include {unsent}", is_fatal=True)
        elif any(_has_module(self._files, posixpath.join(root, package)) for root in roots):
            yield Finding(f"{place}: imports {module}, which is not among the job's files")
        elif not importer.is_at_server:
            remedy = "add the file, or list the package in requirements.txt and run `fedjob image build`"
            message = f"{place}: imports {package}, which is neither in the job nor in fedjob's default image; {remedy}"
            yield Finding(message, subject="Package")


def _find_program(command: Sequence[str]) -> tuple[str, str]:
    """Return the file or else the module that a command runs with Python; neither if that is unknown."""
    program, *words = command
    if _PYTHON.fullmatch(posixpath.basename(program)):
        while words and words[0].startswith("-") and not words[0].endswith(("m", "c")):
            words = words[2:] if words[0] in ("-W", "-X") else words[1:]
        if len(words) < 2 or words[0] != "-m":
            return words[0] if words and words[0].endswith(".py") else "", ""
        program = words[1]
        if program not in _LAUNCHERS:
            return "", program
    if program in _LAUNCHERS and not {"-m", "--module"} & set(words):
        return next((word for word in words if word.endswith(".py") and not word.startswith("-")), ""), ""
    return "", ""


def _parse(text: str) -> ast.Module:
    """Parse and compile a file without running it. As bytes, for its byte order mark and its declared encoding."""
    with warnings.catch_warnings(action="ignore"):
        tree = ast.parse(text.encode(errors="surrogateescape"), feature_version=default_image.PYTHON)
        compile(tree, "<job>", "exec", dont_inherit=True)  # finds a `return` outside a function
    return tree


def _list_unguarded(tree: ast.Module, *, is_main: bool) -> Iterator[ast.AST]:
    for node in tree.body:
        if is_main and isinstance(node, ast.If) and ast.unparse(node.test) == _MAIN_GUARD:
            yield from node.body
        else:
            yield node


def _find_file(files: Collection[str], path: str) -> str:
    return next((name for name in (posixpath.join(path, "__init__.py"), f"{path}.py") if name in files), "")


def _has_module(files: Collection[str], path: str) -> bool:
    return f"{path}.py" in files or any(name.startswith(posixpath.join(path, "")) for name in files)
