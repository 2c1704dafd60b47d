"""Options and traits of a user's own workflow."""

import json
from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

from pydantic import Field, JsonValue, WithJsonSchema

from fedjob.api.v1alpha1.fields import Broken, FileName
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow

MAX_OPTIONS = 64
MAX_OPTIONS_BYTES = 16_384

FreeForm = Annotated[
    dict[str, JsonValue],
    Field(max_length=MAX_OPTIONS),
    WithJsonSchema({"type": "object", "additionalProperties": {}, "maxProperties": MAX_OPTIONS}),
]


class FileWorkflow(Workflow):
    """A workflow whose server runs a Python file of the job."""

    file: FileName = Field(description="Python file of the workflow, among the files of the trainer.")
    options: Options = Field(default_factory=Options, description="Options of the workflow.")
    # Apart from `options`, where the API server knows one type for each name, that of the built-in workflows.
    custom_options: FreeForm = Field(
        default_factory=dict,
        description=f"Values for the class Options in the file, at most {MAX_OPTIONS_BYTES} bytes as JSON.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if not self.file.endswith(".py"):
            yield Broken(("file",), self.file, "a name that ends with .py")
        if (size := len(json.dumps(self.custom_options))) > MAX_OPTIONS_BYTES:
            yield Broken(("customOptions",), f"{size} bytes", f"at most {MAX_OPTIONS_BYTES} bytes as JSON")


class Custom(FileWorkflow):
    """A workflow or an aggregator of your own, in a Python file."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.USER_DEFINED,
        aggregation=Aggregation.OTHER,
        step=Step.REBUILT,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="can send anything to other sites",
        encrypted_variant=None,
    )

    type: Literal["Custom"] = Field(default="Custom", description="Algorithm of the workflow.")


class CustomAggregator(FileWorkflow):
    """An aggregation rule of your own, in a Python file that runs only at the server."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REBUILT,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="can return one site's values",
        encrypted_variant=None,
    )

    type: Literal["CustomAggregator"] = Field(default="CustomAggregator", description="Algorithm of the workflow.")


def file_of(workflow: Workflow) -> str:
    """Return the name of a custom workflow's file; "" for a built-in workflow."""
    return workflow.file if isinstance(workflow, FileWorkflow) else ""


def code_in(files: Mapping[str, str], workflow: Workflow) -> str:
    """Return the text of a custom workflow's file among a trainer's files; "" if there is none."""
    return files.get(workflow.file, "") if isinstance(workflow, FileWorkflow) else ""
