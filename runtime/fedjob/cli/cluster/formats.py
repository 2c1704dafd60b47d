"""Objects of the API server as JSON, YAML or names, in the formats of kubectl."""

from __future__ import annotations

import json
from typing import Any

from ...base.terminal import emit, say
from ...base.text.sanitize import lines
from ...jobfile.load import dumped


def print_objects(found: Any, output: str) -> None:
    """Print an object or a List. output: json, yaml or name."""
    items = [_legible(item) for item in (found["items"] if found["kind"] == "List" else [found])]
    document = {**found, "items": items} if found["kind"] == "List" else items[0]
    if output == "json":
        emit(json.dumps(document, indent=2) + "\n")
    elif output == "yaml":
        emit(_yaml(document))
    else:
        for item in items:
            say(f"{item['kind'].lower()}.fedjob.dev/{item['metadata']['name']}")


def _legible(item: Any) -> Any:
    """Return an object without the API server's record of who changed which field."""
    return {**item, "metadata": {name: value for name, value in item["metadata"].items() if name != "managedFields"}}


def _yaml(found: Any) -> str:
    """Return readable YAML; if it holds invisible characters, escape everything that is not ASCII."""
    text = dumped(found)
    return text if text == lines(text) else dumped(found, allow_unicode=False)
