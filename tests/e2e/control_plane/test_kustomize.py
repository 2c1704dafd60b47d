"""The documented kustomize configuration, with kubectl's kustomize."""

from __future__ import annotations

import re
from pathlib import Path

import yaml

from harness.kubernetes import pages
from harness.kubernetes.control_plane import ControlPlane
from harness.kubernetes.samples import sample


def test_an_image_of_a_job_is_changed_as_the_page_says(plane: ControlPlane, tmp_path: Path) -> None:
    kustomization, images = re.findall(
        r"^```yaml\n((?:resources|# images).*?)^```$", pages.read("guides/data-scientist/gitops.md"), re.M | re.S
    )
    job = sample("FederatedJob")
    job["spec"]["trainer"]["image"] = "registry.example/digits:3"
    for name, text in (("kustomization", kustomization), ("images", images), ("cluster", yaml.safe_dump(job))):
        (tmp_path / f"{name}.yaml").write_text(text)
    built = yaml.safe_load(plane.kubectl("kustomize", str(tmp_path)))
    assert built["spec"]["trainer"]["image"] == "registry.example/digits:4"
