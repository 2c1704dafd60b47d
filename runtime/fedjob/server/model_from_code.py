"""Initial model from the job's own code (`spec.model.initial.object`), in two steps that are isolated from each other.

`python -m fedjob.server.model_from_code make MODULE:NAME FILE` runs the code without access to the server's
volume. NAME is a state dict, a list of arrays, a torch module (or anything with `state_dict()`), or a class or
function that returns one. Literal arguments may follow: `net:Net(width=64)`.

`python -m fedjob.server.model_from_code copy FILE TARGET` has access to the volume and runs none of the
job's code. It copies a regular file, never the target of a link, and only once: a restarted server keeps
the initial model that it began with, although the code has run again.
"""

from __future__ import annotations

import ast
import importlib
import os
import shutil
import stat
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..base.files import atomic_writer, exists, remove_temporary
from ..errors import ConfigError, exit_code_of
from ..model import Weights, holds_tensors

_BLOCK_BYTES = 1 << 20
_EXPECTED = "expected a class or function with its arguments as Python literals, such as net:Net(64, norm='batch')"


def main() -> int:
    """Run the step that the command line names; return the exit code."""
    step, source, target = sys.argv[1:]
    return exit_code_of(lambda: make(source, Path(target)) if step == "make" else copy(Path(source), Path(target)))


def make(name: str, target: Path) -> None:
    """Write the state dict that `module:attribute` yields to `target`. Raises ConfigError."""
    from ..client.weights.frozen import FrozenTensors, is_module  # these load numpy, which `copy` does not need
    from ..tensors.tree import in_memory, with_layout
    from ..training import weights
    from ..transport.objects.tensor_file import write

    sys.path.insert(0, os.getcwd())  # noqa: PTH109 - as for a script in this folder
    made = _made(name)
    model, text = in_memory(_weights(name, made)), ""
    if is_module(made) and weights.trainable(made):
        description = FrozenTensors(made).describe(weights.offered(made))
        text = description.to_json() if description else ""
    write(target, with_layout(model, replace(model.layout, description=text)))


def evaluate(name: str) -> Weights:
    """Return the weights that `module:attribute` or `module:attribute(arguments)` yields. Raises ConfigError."""
    return _weights(name, _made(name))


def _made(name: str) -> Any:
    path, called, _ = name.partition("(")
    module_name, _, attribute = path.partition(":")
    args, keywords = _arguments(name) if called else ([], {})
    try:
        value = importlib.import_module(module_name)
        for part in attribute.split("."):
            value = getattr(value, part)
    except (ImportError, AttributeError) as e:
        raise ConfigError(f"spec.model.initial.object {name!r}: {e}") from e
    made: Any = value
    if called or isinstance(made, type) or (callable(made) and not hasattr(made, "state_dict")):
        try:
            made = made(*args, **keywords)
        except TypeError as e:
            if e.__traceback__ is not None and e.__traceback__.tb_next is not None:
                raise  # from within the job's code, where the traceback helps
            raise ConfigError(f"spec.model.initial.object {name!r}: {e}; {_EXPECTED}") from e
    return made


def _weights(name: str, made: Any) -> Weights:
    if hasattr(made, "state_dict"):
        made = made.state_dict()
    if not isinstance(made, Mapping | list):
        raise ConfigError(
            f"spec.model.initial.object {name!r} yields a {type(made).__name__}; expected a state dict, a module, a "
            "list of arrays, or a function or class that returns one"
        )
    if not holds_tensors(made):
        raise ConfigError(
            f"spec.model.initial.object {name!r} yields a state dict without tensors: there is nothing to train"
        )
    return made


def _arguments(name: str) -> tuple[list[Any], dict[str, Any]]:
    """Return the positional and keyword arguments in `module:attribute(arguments)`. Raises ConfigError."""
    with suppress(SyntaxError, ValueError, TypeError):
        match ast.parse("f" + name[name.index("(") :], mode="eval").body:
            case ast.Call(func=ast.Name(), args=args, keywords=keywords):
                named = {each.arg: ast.literal_eval(each.value) for each in keywords if each.arg}
                if len(named) == len(keywords):  # no ** and no name twice
                    return [ast.literal_eval(each) for each in args], named
    raise ConfigError(f"spec.model.initial.object {name!r}: invalid arguments; {_EXPECTED}")


def copy(source: Path, target: Path) -> None:
    """Copy `source` to `target` atomically, unless `target` exists. Raises ConfigError."""
    if exists(target):
        return
    try:
        remove_temporary(target)
        descriptor = os.open(source, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)  # do not block on a pipe
        with os.fdopen(descriptor, "rb") as file, atomic_writer(target) as copied:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise ConfigError(f"spec.model.initial.object: {source} is not a regular file")
            shutil.copyfileobj(file, copied, _BLOCK_BYTES)
    except OSError as e:
        raise ConfigError(f"spec.model.initial.object: {source}: {e.strerror}") from e


if __name__ == "__main__":
    sys.exit(main())
