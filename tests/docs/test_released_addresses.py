"""The pages that released alerts, dashboards and messages name still exist, or redirect."""

import ast
import re
import tomllib

import pytest

from harness import releases
from harness.sources import ROOT

pytestmark = pytest.mark.integration
SITE = tomllib.loads((ROOT / "docs/zensical.toml").read_text("utf-8"))
REDIRECTS = SITE["project"]["plugins"]["redirects"]["redirect_maps"]
RUNBOOKS = {"fedjob": "docs/guides/on-call/alerts.md", "fedjob-site": "docs/guides/on-call/site-alerts.md"}


def list_texts(release):
    """Yield what a release shows to its users: its charts' files, and the strings in its code except docstrings."""
    for path in [*release.glob("charts/*/files/*.*"), *release.glob("charts/*/templates/*.*")]:
        yield path.read_text("utf-8")
    for path in release.rglob("*.py"):
        if "docs/" in (source := path.read_text("utf-8")):
            nodes = list(ast.walk(ast.parse(source)))
            docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
            yield from (str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)


def exists(address):
    page, _, anchor = address.partition("#")
    path = ROOT / REDIRECTS.get(page, page)
    if not path.exists():
        return False
    headings = re.findall(r"^#+ (.*)", path.read_text("utf-8"), re.M)
    return not anchor or anchor in {re.sub(r"[^\w -]", "", each).lower().replace(" ", "-") for each in headings}


@pytest.mark.parametrize("commit", releases.RELEASES)
def test_every_address_of_a_release_leads_to_a_page(commit, tmp_path):
    release = releases.unpack(commit, tmp_path)
    addresses = set(re.findall(r"docs/[\w/-]+\.md(?:#[\w-]+)?", "\n".join(list_texts(release))))
    for path in release.glob("charts/*/files/alerts.yaml"):
        alerts = re.findall(r"alert: (\w+)", path.read_text("utf-8"))
        addresses |= {f"{RUNBOOKS[path.parts[-3]]}#{alert.lower()}" for alert in alerts}
    assert len(addresses) > 10
    assert [address for address in sorted(addresses) if not exists(address)] == []
