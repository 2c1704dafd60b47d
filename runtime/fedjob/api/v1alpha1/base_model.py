"""The pretrained model that a job names, and that fedjob delivers to its sites."""

from collections.abc import Iterator
from typing import Annotated

from pydantic import Field

from fedjob.api.limits import BASE_BYTES
from fedjob.api.v1alpha1.fields import Broken, Part, Sha256Hex

BaseName = Annotated[
    str,
    Field(
        max_length=193,
        pattern=r"^([A-Za-z0-9_][A-Za-z0-9_.-]*/)?[A-Za-z0-9_][A-Za-z0-9_.-]*$",
        title="the name of a Hugging Face model, such as HuggingFaceTB/SmolLM2-135M-Instruct (for a folder, set path)",
    ),
]
Revision = Annotated[
    str, Field(max_length=128, pattern=r"^[A-Za-z0-9_][A-Za-z0-9_./-]*$", title="a branch, tag or commit")
]
BaseSize = Annotated[int, Field(ge=1, le=BASE_BYTES.value)]
BaseFormat = Annotated[int, Field(ge=1, le=2)]


class Base(Part):
    """A pretrained model with its configuration and tokenizer."""

    name: BaseName | None = Field(
        default=None,
        description="Model on the Hugging Face Hub, which the submitter's machine downloads. With path, it only names "
        "the model for approvers and in exports.",
    )
    revision: Revision | None = Field(
        default=None,
        description="Revision of name. A download replaces it with its commit. Default: the main branch.",
    )
    path: str | None = Field(
        default=None,
        min_length=1,
        max_length=1024,
        pattern=r"^[^\x00]+$",
        title="the path of a folder",
        description="Folder that save_pretrained has written. A relative path starts at the folder of the job file.",
    )
    digest: Sha256Hex | None = Field(
        default=None,
        description="Digest that the model's files must have. Filled in by `fedjob run`, `submit` and `manifest`.",
    )
    size: BaseSize | None = Field(default=None, description="Size in bytes. Filled in with the digest.")
    format: BaseFormat | None = Field(
        default=None,
        description="2 if the model has subdirectories or files that a site must support. Filled in with the digest. "
        "Default: 1.",
    )

    @property
    def is_pinned(self) -> bool:
        """Whether it says exactly what the sites will receive."""
        return self.digest is not None and self.size is not None

    def _broken_rules(self) -> Iterator[Broken]:
        if self.name is None and self.path is None:
            yield Broken(("name",), None, "name or path")
        elif self.name is None and self.revision is not None:
            yield Broken(("revision",), self.revision, "a revision only with name")


class AssignedBase(Part):
    """The base model that the script reads."""

    name: BaseName | None = Field(default=None, description="Name of the model, which the site cannot verify.")
    revision: Revision | None = Field(default=None, description="Revision of name, which the site cannot verify.")
    digest: Sha256Hex = Field(description="Digest of the model's files, which the site verifies.")
    size: BaseSize = Field(description="Size in bytes.")
    format: BaseFormat | None = Field(default=None, description="Format of the model's files. Default: 1.")
