"""CEL rules that tie each field of a workflow to the types that have it, generated from the models.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.jobfile.schema import Schema, either
from fedjob.jobfile.variants import ONLY_IN, REQUIRED_IN, VARIANTS

from .cel_rules import Rule, present


def workflow_rules(workflow: Schema) -> Iterator[Rule]:
    """Yield the rules about the fields and options in the merged schema of all workflows."""
    fields = workflow["properties"]
    options = {f"options.{name}": node for name, node in fields["options"]["properties"].items()}
    untrained = [name for name, each in workflow[VARIANTS].items() if each["properties"]["rounds"]["minimum"] == 0]
    yield Rule(
        f"!has(self.rounds) || self.rounds > 0 || self.type in {untrained}",
        f"spec.workflow.rounds: must be at least 1 unless type is {either(untrained)}",
    )
    for path, node in {**fields, **options}.items():
        there = present("self", path)
        if types := node.get(ONLY_IN):
            yield Rule(f"!{there} || self.type in {types}", f"{path}: must not be set unless type is {either(types)}")
        if types := node.get(REQUIRED_IN):
            others = [name for name in workflow[VARIANTS] if name not in types]
            when = f"unless type is {either(others)}" if len(others) < len(types) else f"if type is {either(types)}"
            yield Rule(f"{there} || !(self.type in {types})", f"{path}: must be set {when}")
