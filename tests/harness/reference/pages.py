"""The references that are generated from docstrings and from the command's help: `make references` writes them.

They are checked in as plain Markdown, so that they can be read and searched in a clone and on a Git forge too.
"""

from functools import partial

from fedjob.api.v1alpha1 import reasons

from ..sources import ROOT
from . import api, cli, job_warnings, site_yaml

FOLDER = ROOT / "docs/reference"
_REASONS_BEGIN = "<!-- printed by fedjob.api.v1alpha1.reasons -->\n"
_REASONS_END = "<!-- end -->"


def conditions_page():
    """Return the page with its written parts as they are, and the tables of today's reasons between them."""
    before, _, rest = (FOLDER / "conditions.md").read_text("utf-8").partition(_REASONS_BEGIN)
    after = rest.partition(_REASONS_END)[2]
    return f"{before}{_REASONS_BEGIN}{reasons.tables()}{_REASONS_END}{after}"


PAGES = {
    "conditions.md": conditions_page,
    "cli.md": cli.page,
    "site-cli.md": cli.site_page,
    "site-yaml.md": site_yaml.page,
    "warnings.md": job_warnings.page,
    **{name: partial(api.page, name) for name in api.INTRODUCTIONS},
}
