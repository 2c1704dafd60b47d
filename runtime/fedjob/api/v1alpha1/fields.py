"""Building blocks of the resources: the strict base class, constrained types, and rules between fields.

The `title` of a constrained string describes its pattern in words, for error messages and the field reference.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Self

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, TypeAdapter, ValidationError, model_validator
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from ..quantity import number

RULES_BROKEN = "rules_broken"
FORMER_DEFAULT = "x-former-default"  # in a schema; see `hide_default`
MAX_SECONDS = 31_536_000
MAX_ROUND_SECONDS = 2_592_000

JobName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=40,  # leaves room for the operator's suffixes in a Kubernetes name of 63 characters
        pattern=r"^[a-z]([-a-z0-9]*[a-z0-9])?$",
        title="lower-case letters, digits and '-', starting with a letter and ending with a letter or digit",
    ),
]
_JOB_NAME: TypeAdapter[str] = TypeAdapter(JobName)


def can_be_job(name: str) -> bool:
    """Return whether `name` is a valid job name."""
    try:
        _JOB_NAME.validate_python(name)
    except ValidationError:
        return False
    return True


# Names of namespaces, sites and data may start with a digit, as DNS labels may (RFC 1123).
DnsLabel = Annotated[
    str,
    Field(
        min_length=1,
        max_length=63,
        pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$",
        title="lower-case letters, digits and '-', starting and ending with a letter or digit",
    ),
]
DnsName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=253,
        pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
        title="a DNS name of lower-case letters, digits, '-' and '.'",
    ),
]
Address = Annotated[
    str,
    Field(
        min_length=3,
        max_length=512,
        pattern=r"^[^\s/]+:[0-9]{1,5}$",
        title="host:port",
    ),
]
Uid = Annotated[str, Field(min_length=1, max_length=64, pattern=r"^[A-Za-z0-9-]+$", title="a Kubernetes UID")]
Sha256 = Annotated[
    str,
    Field(
        min_length=71,
        max_length=71,
        pattern=r"^sha256:[0-9a-f]{64}$",
        title="sha256: followed by 64 hexadecimal digits",
    ),
]
ServerName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=255,
        pattern=r"^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
        title="a DNS name, of which the first part can be *",
    ),
]
Sha256Hex = Annotated[
    str, Field(min_length=64, max_length=64, pattern=r"^[0-9a-f]{64}$", title="64 hexadecimal digits")
]
Timestamp = Annotated[
    str,
    Field(
        min_length=20,
        max_length=35,
        pattern=r"^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?(Z|[+-][0-9]{2}:[0-9]{2})$",
        title="an RFC 3339 time, such as 2026-01-31T12:00:00Z",
        json_schema_extra={"format": "date-time"},
    ),
]
Word = Annotated[
    str,
    Field(
        min_length=1,
        max_length=64,
        pattern=r"^[A-Za-z][A-Za-z0-9]*$",
        title="letters and digits, starting with a letter",
    ),
]
Sentence = Annotated[str, Field(max_length=4096, title="text")]
Note = Annotated[str, Field(max_length=1024, title="text")]
GroupId = Annotated[int, Field(ge=1, le=2**31 - 1)]
UserId = GroupId
ExitCode = Annotated[int, Field(ge=1, le=255)]
Count = Annotated[int, Field(ge=0, le=2**63 - 1)]
Generation = Annotated[int, Field(ge=-1, le=2**63 - 1)]
LabelKey = Annotated[
    str,
    Field(
        min_length=1,
        max_length=317,
        pattern=r"^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$",
        title="a Kubernetes label key, such as team or example.com/team",
    ),
]
LabelValue = Annotated[
    str,
    Field(
        max_length=63,
        pattern=r"^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$",
        title="letters, digits, '-', '_' and '.', starting and ending with a letter or digit",
    ),
]
DataVersion = Annotated[
    str,
    Field(
        min_length=1,
        max_length=128,
        pattern=r"^[A-Za-z0-9][-A-Za-z0-9_.:]*$",
        title="letters, digits, '-', '_', '.' and ':', starting with a letter or digit",
    ),
]
AnnotationValue = Annotated[str, Field(max_length=65_536, title="text")]
EnvName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=128,
        pattern=r"^[A-Za-z_][A-Za-z0-9_]*$",
        title="letters, digits and '_', not starting with a digit",
    ),
]
EnvValue = Annotated[str, Field(max_length=32_768, pattern=r"^[^\x00]*$", title="text without NUL characters")]
Argument = Annotated[str, Field(max_length=4096, pattern=r"^[^\x00]*$", title="text without NUL characters")]
ArgumentPattern = Annotated[
    str,
    Field(
        max_length=4096,
        pattern=r"^([^\x00*][^\x00]*)?$",
        title="text that does not start with *; elsewhere, * matches any text without /",
    ),
]
CommandPattern = Annotated[tuple[ArgumentPattern, ...], Field(strict=False, min_length=1, max_length=128)]
ImagePattern = Annotated[
    str,
    Field(
        min_length=1,
        max_length=512,
        pattern=r"^[^\s\x00*/@]+(/[^\s\x00/@:]+)*$",
        title="a repository without tag or digest; after the first /, * matches any text without /",
    ),
]
ImagePrefix = Annotated[
    str,
    Field(
        min_length=1,
        max_length=255,
        pattern=r"^(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|[a-z0-9.-]+:[0-9]{1,5})(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$",
        title="HOST[:PORT][/PATH] in lower case, without scheme, tag or final /, such as registry.example.com/team",
    ),
]
ImageName = Annotated[
    str, Field(min_length=1, max_length=512, pattern=r"^[^\s\x00]+$", title="an image reference without spaces")
]
ResourceName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=128,
        pattern=r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$",
        title="a Kubernetes resource name, such as cpu, memory or nvidia.com/gpu",
    ),
]


def _digits(value: object) -> object:
    """Return an integer as text, so that `cpu: 2` and `cpu: "2"` have one form inside fedjob."""
    return str(value) if type(value) is int and abs(value) < 2**63 else value


_INT_OR_STRING = {"type": ["integer", "string"], "minimum": 0}
Quantity = Annotated[
    str,
    Field(
        min_length=1,
        max_length=32,
        pattern=r"^[0-9]+(\.[0-9]+)?(m|k|[MGTPE]|[KMGTPE]i|[eE][0-9]{1,2})?$",
        title="a Kubernetes quantity, such as 2, 500m or 20Gi",
        json_schema_extra=_INT_OR_STRING,
    ),
    BeforeValidator(_digits),
]
ByteCount = Annotated[
    str,
    Field(
        min_length=1,
        max_length=32,
        pattern=r"^[0-9]+(\.[0-9]+)?(k|[MGTPE]|[KMGTPE]i)?$",
        title="a number of bytes, such as 500M or 4Gi",
        json_schema_extra=_INT_OR_STRING,
    ),
    BeforeValidator(_digits),
]
TensorPattern = Annotated[
    str,
    Field(
        min_length=1,
        max_length=512,
        pattern=r"^[^\x00]+$",
        title="a glob pattern for tensor names, such as *lora*",
    ),
]
ConfigKey = Annotated[
    str,
    Field(
        min_length=1,
        max_length=253,
        pattern=r"^[A-Za-z0-9_-][A-Za-z0-9_.-]*$",
        title="a key of letters, digits, '_', '-' and '.'",
    ),
]
FileName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=253,
        pattern=r"^\.?[A-Za-z0-9_][A-Za-z0-9_.-]*(/\.?[A-Za-z0-9_][A-Za-z0-9_.-]*)*$",
        title="a relative path of letters, digits, '_', '-', '.' and '/', without '..'",
    ),
]
FileText = Annotated[str, Field(max_length=262_144, title="text")]
ModelPath = Annotated[
    str,
    Field(
        min_length=1,
        max_length=1024,
        pattern=r"^([^\x00]+\.safetensors|[^\x00]*/|([^\x00]*/)?[^\x00/.]+)$",
        title="the path of a .safetensors file (convert others with safetensors.torch.save_file), or of a "
        "folder (ending in '/' if its name has a dot)",
    ),
]
ObjectName = Annotated[
    str,
    Field(
        min_length=3,
        max_length=256,
        pattern=r"^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*:[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*(\([ -~]*\))?$",
        title="module:name or module:name(arguments), such as net:Net(width=64)",
    ),
]
MetricName = Annotated[
    str, Field(min_length=1, max_length=128, pattern=r"^[^\s\x00]+$", title="a metric name without spaces")
]


@dataclass(frozen=True)
class Broken:
    """A violated rule between fields.

    path: camelCase names and list positions, from the part that checks the rule to the field to change.
    given: the value found there; None if it is missing.
    allowed: what the rule accepts, as a phrase that follows "expected".
    """

    path: tuple[str | int, ...]
    given: object
    allowed: str


def _refuse(broken: Iterable[Broken]) -> None:
    """Raise one validation error that carries every broken rule, if there are any."""
    found = tuple(broken)
    if found:
        text = "; ".join(f"{'.'.join(map(str, rule.path))}: expected {rule.allowed}" for rule in found)
        raise PydanticCustomError(RULES_BROKEN, "{text}", {"text": text, "broken": found})


class Part(BaseModel):
    """Base class of all parts of a resource: frozen, camelCase in files, no unknown fields, no type coercion."""

    model_config = ConfigDict(
        frozen=True,
        strict=True,
        extra="forbid",
        alias_generator=to_camel,
        validate_by_name=True,
        validate_by_alias=True,
        serialize_by_alias=True,
        allow_inf_nan=False,
        protected_namespaces=(),
        defer_build=True,  # a process uses few of the classes
    )

    @model_validator(mode="after")
    def _keeps_the_rules(self) -> Self:
        _refuse(self._broken_rules())
        return self

    def _broken_rules(self) -> Iterable[Broken]:
        """Yield every broken rule between fields. Called once each field is valid by itself."""
        return ()


def hide_default(schema: dict[str, Any]) -> None:
    """Keep a field's default from the readers of its schema, because `jobfile.defaults` chooses another one."""
    schema[FORMER_DEFAULT] = schema.pop("default")


def byte_count(quantity: str) -> int:
    """Return the number of bytes in a `ByteCount`, rounded down: "4Gi" is 4 × 2^30, "500M" 500 × 10^6."""
    return int(number(quantity))


def repeated(names: Sequence[str], path: tuple[str, ...], what: str) -> Iterable[Broken]:
    """Yield a broken rule for each entry of the list at `path` that repeats the name of an earlier one."""
    first: dict[str, int] = {}
    for position, name in enumerate(names):
        if name in first:
            where = f"{path[-1]}[{first[name]}]"
            yield Broken((*path, position, "name"), name, f"a unique {what} name; {where} already has this one")
        first.setdefault(name, position)
