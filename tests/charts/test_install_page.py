"""The commands and manifests of docs/getting-started/cluster.md are valid."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import yaml

from fedjob import __version__
from fedjob.api import SitePolicy
from fedjob.jobfile import load, validate
from harness.kubernetes.pages import blocks, pasted

ROOT = Path(__file__).parents[2]
BUILT = {"operator", "server", "gateway", "runtime", "examples"}


def test_the_job_is_valid() -> None:
    job = validate(yaml.safe_load(pasted("getting-started/cluster.md", "kubectl -n team-a apply -f -")))
    assert [site.name for site in job.spec.sites] == ["hospital-a"]
    compile(job.spec.trainer.files["train.py"], "train.py", "exec")


def test_the_site_policy_is_valid_and_admits_the_job() -> None:
    values = yaml.safe_load(pasted("getting-started/cluster.md", "cat > site.yaml"))
    metadata = {"name": "default", "namespace": "hospital-a"}
    policy = SitePolicy.model_validate(
        {"apiVersion": "fedjob.dev/v1alpha1", "kind": "SitePolicy", "metadata": metadata, "spec": values["policy"]}
    )
    [rule] = policy.spec.rules
    assert rule.inline_code == "Allow"
    assert rule.from_.namespaces == ("team-a",)
    assert values["hub"]["allowedNamespaces"] == ["team-a"]


def test_the_policy_admits_the_example_and_its_sites_are_created() -> None:
    job = load(ROOT / "examples" / "mnist" / "cluster.yaml")
    [rule] = yaml.safe_load(pasted("getting-started/cluster.md", "cat > site.yaml"))["policy"]["rules"]
    repository = str(job.spec.trainer.image).removesuffix(f":{__version__}")
    assert repository in [image["repository"].replace("$REGISTRY", "localhost") for image in rule["images"]]
    [made] = re.findall(r"^for site in (.*); do$", "".join(blocks("getting-started/cluster.md")), re.M)
    assert made.split() == [site.name for site in job.spec.sites]


def _clusters() -> dict[str, str]:
    """Return the code block for each kind of cluster."""
    found = (re.match(r"# (\w+): ", block) for block in blocks("getting-started/cluster.md"))
    return {match[1]: match.string for match in found if match}


def test_each_kind_of_cluster_has_a_block_that_loads_all_images_and_sets_the_registry() -> None:
    assert set(_clusters()) == {"kind", "k3s", "registry"}
    assert set((ROOT / "hack" / "images").read_text().partition("${*:-")[2].partition("}")[0].split()) == BUILT
    for name, block in _clusters().items():
        [names] = re.findall(r"(?:for name in|build/images) ([a-z ]+)", block)
        assert set(names.split()) == BUILT, name
        assert len(re.findall(r"^REGISTRY=", block, re.M)) == 1


def test_the_example_can_use_an_image_from_a_registry() -> None:
    """Runs the sed command of the page."""
    [command] = [
        block.partition(" | ")[0] for block in blocks("getting-started/cluster.md") if block.startswith("sed ")
    ]
    done = subprocess.run(
        ["bash", "-c", f"REGISTRY=registry.example/team; {command}"],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    job = validate(yaml.safe_load(done.stdout))
    assert job.spec.trainer.image == f"registry.example/team/fedjob-examples:{__version__}"
    assert job.spec.trainer.files == load(ROOT / "examples" / "mnist" / "cluster.yaml").spec.trainer.files
