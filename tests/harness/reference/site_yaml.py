"""docs/reference/site-yaml.md, from the model of the file."""

from __future__ import annotations

from fedjob.jobfile.reference import field_table
from fedjob_site.config import SiteFile

_INTRODUCTION = """\
# site.yaml reference

<!-- Generated from the file's model by `make references`. -->

All settings of a [site on one machine](../guides/site-admin/one-machine.md). Unknown fields are rejected. `[]` stands
for each entry of a list.

`policy` has the fields of a [SitePolicy's `spec`](resources.md#sitepolicy), and an entry of `data` also has those of
`spec.data[]`, such as `budget`. [A few are not supported](../guides/site-admin/one-machine.md#unsupported-settings).
`fedjob policy check` and `fedjob run --policy` read this file too.

"""


def page() -> str:
    """Return the page."""
    return _INTRODUCTION + field_table(SiteFile)
