"""JSON schema of the resources, and its constraints in words.

Editors read the schema itself. Error messages and the field reference are generated from it.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Annotated, Any

from pydantic import BaseModel, Field, TypeAdapter, ValidationError
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from pydantic_core import core_schema

from fedjob.api.v1alpha1.job import FederatedJob
from fedjob.api.v1alpha1.workflow import DEFAULT_TYPE
from fedjob.api.v1alpha1.workflows.tabular import CODE_TYPES
from fedjob.jobfile.variants import VARIANTS, merged

Schema = dict[str, Any]
FieldPath = tuple[str | int, ...]

WORKFLOW = ("spec", "workflow")
KEY = "[key]"  # pydantic's last location step for an error about a mapping's key instead of its value


class _Generator(GenerateJsonSchema):
    """Omits the titles that pydantic derives from names: here, a title describes a pattern in words."""

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        return False

    def nullable_schema(self, schema: core_schema.NullableSchema) -> JsonSchemaValue:
        return self.generate_inner(schema["schema"])  # an optional field is omitted, not null

    def tagged_union_schema(self, schema: core_schema.TaggedUnionSchema) -> JsonSchemaValue:
        variants = {kind: self.generate_inner(choice) for kind, choice in schema["choices"].items()}
        default = variants.pop(DEFAULT_TYPE)
        return {"oneOf": [default, *({"allOf": [each, {"required": ["type"]}]} for each in variants.values())]}

    def dict_schema(self, schema: core_schema.DictSchema) -> JsonSchemaValue:
        json_schema: Schema = {
            "type": "object",
            "additionalProperties": self.generate_inner(schema["values_schema"]),
            "propertyNames": self.generate_inner(schema["keys_schema"]),
        }
        self.update_with_validations(json_schema, schema, self.ValidationsMapping.object)
        return json_schema


def json_schema(model: type[BaseModel] = FederatedJob) -> Schema:
    """Return the JSON schema (draft 2020-12) of a model, with camelCase names and a description of every field."""
    schema = model.model_json_schema(schema_generator=_Generator)
    for part in (schema, *schema.get("$defs", {}).values()):
        part.pop("title", None)
        for field in part["properties"].values():
            if field.get("default", ...) is None:
                del field["default"]
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", "title": model.__name__, **schema}


def inlined(model: type[BaseModel]) -> Schema:
    """Return the JSON schema of a model with all references inlined, and the types of workflow merged."""
    schema = json_schema(model)
    definitions: dict[str, Schema] = schema.pop("$defs", {})

    def inline(node: Any) -> Any:
        if isinstance(node, list):
            return [inline(entry) for entry in node]
        if not isinstance(node, dict):
            return node
        if "$ref" in node:
            target = definitions[node["$ref"].removeprefix("#/$defs/")]
            node = {**target, **{key: value for key, value in node.items() if key != "$ref"}}
        if "oneOf" in node:
            variants = [inline(each.get("allOf", [each])[0]) for each in node["oneOf"]]
            return {**merged(variants), "description": node["description"]}
        return {key: inline(value) for key, value in node.items()}

    found: Schema = inline(schema)
    return found


@cache
def _schema(model: type[BaseModel] = FederatedJob) -> Schema:
    return inlined(model)


def find(path: FieldPath, model: type[BaseModel] = FederatedJob) -> Schema | None:
    """Return the schema of the value at `path`, or None if there is no such field.

    For a path that ends with a mapping's key and KEY, this is the schema of the key itself. A type after
    `workflow`, as in pydantic's locations, chooses the schema of this type.
    """
    if is_key(path, model):
        return (find(path[:-2], model) or {}).get("propertyNames")
    node = _schema(model)
    for name in path:
        inner = _inner(node, name)
        if inner is None:
            return None
        node = inner
    return node


def as_written(location: FieldPath) -> FieldPath:
    """Return the path of a pydantic error in a resource, without the type that pydantic puts after `workflow`."""
    return (*location[:2], *location[3:]) if location[:2] == WORKFLOW else location


def is_key(path: FieldPath, model: type[BaseModel] = FederatedJob) -> bool:
    """Return whether `path` refers to a mapping's key instead of a value."""
    return path[-1:] == (KEY,) and "propertyNames" in (find(path[:-2], model) or {})


def _inner(node: Schema, step: str | int) -> Schema | None:
    if step in node.get(VARIANTS, ()):
        found: Schema | None = node[VARIANTS][step]
    elif "properties" in node:
        found = node["properties"].get(step)
    elif "additionalProperties" in node:
        found = node["additionalProperties"]
    else:
        found = node.get("items") if isinstance(step, int) else None
    return found


def fields(node: Schema | None = None, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Schema, bool]]:
    """Yield the path and schema of every field, and whether it is required, in the order of the models.

    The path of a field inside a list contains the step "[]". Entries of a mapping have no path of their own.
    """
    node = _schema() if node is None else node
    for name, field in node.get("properties", {}).items():
        here = (*path, name)
        yield here, field, name in node.get("required", ())
        yield from fields(field, here)
        if "items" in field:
            yield from fields(field["items"], (*here, "[]"))


def allowed(node: Schema) -> str:
    """Return the accepted values as a phrase that follows "expected"."""
    if "const" in node:
        return str(node["const"])
    if "enum" in node:
        return either([str(word) for word in node["enum"]])
    return _PHRASES[type_of(node)](node)


def either(words: Sequence[str]) -> str:
    """Return "a, b or c". words: at least one."""
    *others, last = words
    return f"{', '.join(others)} or {last}" if others else last


def type_of(node: Schema) -> str:
    """Return the type of a value, or "". It is "string" even if integers are accepted, as in `cpu: 2`."""
    return "string" if takes_integers(node) else str(node.get("type", ""))


def takes_integers(node: Schema) -> bool:
    """Return whether a string may also be written as an integer, as Kubernetes quantities and codes may."""
    return node.get("type") in (["integer", "string"], CODE_TYPES)


def _whole_number(node: Schema) -> str:
    return f"an integer from {node['minimum']} to {node['maximum']}"


def _number(node: Schema) -> str:
    words = {"minimum": "at least", "exclusiveMinimum": "above", "maximum": "at most", "exclusiveMaximum": "below"}
    bounds = " and ".join(f"{word} {node[key]:.12g}" for key, word in words.items() if key in node)
    return f"a number that is {bounds}" if bounds else "a number"


def _text(node: Schema) -> str:
    return f"{node.get('title', 'text')} (at most {node['maxLength']} characters)"


def _list(node: Schema) -> str:
    what = "strings" if type_of(node["items"]) == "string" else "entries"
    return f"a list of {node.get('minItems', 0)} to {node['maxItems']} {what}"


def _mapping(node: Schema) -> str:
    if "properties" in node:
        return f"a mapping with the fields {', '.join(node['properties'])}"
    return f"a mapping of at most {node['maxProperties']} names to {'strings' if node['additionalProperties'] else 'values'}"


_PHRASES = {
    "integer": _whole_number,
    "number": _number,
    "boolean": lambda _: "true or false",
    "string": _text,
    "array": _list,
    "object": _mapping,
}


def fits(node: Schema | None, text: str) -> bool:
    """Return whether `text` is among the field's values and matches its pattern. Pydantic's regexes do not backtrack."""
    if node and text not in node.get("enum", [text]):
        return False
    pattern = node.get("pattern") if node else None
    try:
        TypeAdapter(Annotated[str, Field(pattern=pattern)]).validate_python(text)
    except ValidationError:
        return False
    return True
