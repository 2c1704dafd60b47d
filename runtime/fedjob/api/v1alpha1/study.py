"""The description of a study, for the people who approve its job at a site."""

from pydantic import Field

from fedjob.api.v1alpha1.fields import Part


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
