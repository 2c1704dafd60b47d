"""The results of earlier jobs that a job takes as inputs, and that fedjob delivers to its sites."""

from typing import Annotated, Final

from pydantic import Field

from fedjob.api.limits import INPUT_BYTES, INPUTS
from fedjob.api.v1alpha1.fields import JobName, Part, Sha256Hex, Uid

MOST_INPUTS: Final = int(INPUTS.value)
InputSize = Annotated[int, Field(ge=1, le=INPUT_BYTES.value)]


class Input(Part):
    """The results of an earlier job."""

    from_job: JobName = Field(
        description="Job in the same namespace whose pooled results or final model are copied, once that job is "
        "complete. A local run takes that job's latest run."
    )
    name: JobName | None = Field(
        default=None, description="Name of the input's directory in FEDJOB_INPUTS. Default: that of the job."
    )

    @property
    def directory(self) -> str:
        """`name`, or its default."""
        return self.name or self.from_job


class AssignedInput(Part):
    """An input of the script. It has a digest once its job is complete."""

    name: JobName = Field(description="Name of the input's directory in FEDJOB_INPUTS.")
    job: JobName = Field(description="Job that the input comes from, by the hub's word.")
    job_uid: Uid | None = Field(default=None, description="UID of that job. A job that is created again has another.")
    digest: Sha256Hex | None = Field(
        default=None, description="Digest of the input's files, which the site verifies. No approval covers it."
    )
    size: InputSize | None = Field(default=None, description="Size in bytes.")


class InputState(AssignedInput):
    """An entry of spec.inputs."""

    claim_uid: Uid | None = Field(
        default=None, description="UID of the PersistentVolumeClaim that has the files. Unset until they have arrived."
    )
