"""The description of a study, for the people who approve its job at a site."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Final

from pydantic import Field

from fedjob.api.limits import STEPS
from fedjob.api.v1alpha1.fields import Broken, ImageName, JobName, Part, Timestamp

VARIABLE_FIELD: Final = (
    r"^(trainer\.env\.[A-Za-z_][A-Za-z0-9_]*|trainer\.command\[[1-9][0-9]{0,2}\]|workflow\.(seed|rounds|type)"
    r"|workflow\.(options|customOptions)\.[A-Za-z0-9_]+|privacy\.differential\.epsilon)$"
)
MOST_VARIATIONS: Final = 16
MOST_VALUES: Final = 256
MOST_VALUE_CHARACTERS: Final = 128
_Value = Annotated[str, Field(max_length=MOST_VALUE_CHARACTERS, title="text")]


class Variation(Part):
    """A field that differs between the jobs of a study, with a list of values or a numeric range."""

    field: str = Field(
        max_length=160,
        pattern=VARIABLE_FIELD,
        title="trainer.env.NAME, trainer.command[N], workflow.seed, workflow.rounds, workflow.type, "
        "workflow.options.NAME, workflow.customOptions.NAME or privacy.differential.epsilon",
        description="Path of the field.",
    )
    values: tuple[_Value, ...] | None = Field(
        default=None, strict=False, min_length=1, max_length=MOST_VALUES, description="Allowed values, as strings."
    )
    min: float | None = Field(default=None, ge=-1e18, le=1e18, description="Lowest allowed number.")
    max: float | None = Field(default=None, ge=-1e18, le=1e18, description="Highest allowed number.")

    def _broken_rules(self) -> Iterator[Broken]:
        is_list = self.values is not None and self.min is None and self.max is None
        is_range = self.values is None and self.min is not None and self.max is not None and self.min <= self.max
        if not (is_list or is_range):
            yield Broken(("field",), self.field, "either values, or min and max with min <= max")


class StudyScope(Part):
    """The jobs that one approval covers. They may differ only in their names and as declared here."""

    max_jobs: int = Field(ge=1, le=512, description="Number of jobs that one approval allows, including baselines.")
    vary: tuple[Variation, ...] | None = Field(
        default=None, strict=False, max_length=MOST_VARIATIONS, description="Fields that may differ. Default: none."
    )
    baseline: bool | None = Field(
        default=None, description="Whether the jobs of `--baseline` are covered too. Default: false."
    )
    valid_until: Timestamp | None = Field(
        default=None, description="End of the approval, at most a year after it is given. Default: after 30 days."
    )
    pinned_image: ImageName | None = Field(
        default=None,
        description="The job's image followed by @ and its digest, which sites run under a study approval. "
        "`fedjob submit` looks it up, unless the image has a digest.",
    )


class Study(Part):
    """What a job is for, in words for a non-programmer."""

    title: str = Field(min_length=1, max_length=200, title="text", description="Title of the study.")
    purpose: str | None = Field(
        default=None,
        max_length=4000,
        title="text",
        description="What the study asks, and why it needs the sites' data. Default: none.",
    )
    ethics_reference: str | None = Field(
        default=None,
        max_length=200,
        title="text",
        description="Ethics approval or other legal basis, such as a committee's name and file number. Default: none.",
    )
    scope: StudyScope | None = Field(
        default=None,
        description="The jobs that a site can approve at once. `--vary`, `--seeds` and `--baseline` fill it in. "
        "Default: each job needs its own approval.",
    )
    steps: tuple[JobName, ...] | None = Field(
        default=None,
        strict=False,
        min_length=2,
        max_length=STEPS.value,
        exclude_if=lambda value: value is None,
        description="Names of the study's jobs, in order. Each waits for the one before it, and a site approves all at "
        "once. A job of another name is a variant of the last. Filled in for a file with several jobs. Default: none.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if self.steps and len(set(self.steps)) < len(self.steps):
            yield Broken(("steps",), list(self.steps), "each name once")


def find_step(steps: Sequence[str], job: str) -> int:
    """Return the position of a job among the steps of its study, from 0. A series gives the last step other names."""
    return steps.index(job) if job in steps else max(len(steps) - 1, 0)
