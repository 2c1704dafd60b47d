"""Which folder of pods.stateClaim a SiteJob's script gets when its job changes."""

from __future__ import annotations

from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.controllers.sitejob.manifests import state


def folder(world: Any) -> str:
    newest = max(world.jobs(names.CLIENT), key=lambda job: int(job["metadata"]["labels"][names.RUN_LABEL]))
    mounts = newest["spec"]["template"]["spec"]["containers"][0]["volumeMounts"]
    return str(next(each["subPath"] for each in mounts if each["mountPath"] == names.STATE_FOLDER))


def settle(world: Any) -> None:
    for _ in range(2):
        world.settle()
        world.orphans_die()
    world.settle()


@pytest.mark.integration
@pytest.mark.parametrize("upgraded", [False, True])
def test_mended_code_keeps_its_folder_and_other_data_gets_another(
    world: Any, monkeypatch: pytest.MonkeyPatch, upgraded: bool
) -> None:
    policy = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]
    data = [{"name": "ct", "claim": "ct"}, {"name": "mri", "claim": "mri"}]
    world.put(names.SITE_POLICY, "team-a", "default", spec={**policy, "data": data, "pods": {"stateClaim": "kept"}})
    if upgraded:  # an earlier release has no record
        monkeypatch.setattr(state, "first_record", lambda *_: "")
    key = world.submit(sites=[{"name": "a", "data": "ct"}])
    world.up(key)
    first = folder(world)

    def after(**site: Any) -> str:
        world.report(key, "Interrupted", attempt=world.status(key)["attempt"])
        world.edit(key, suspend=True)
        settle(world)
        monkeypatch.undo()
        settle(world)
        world.edit(key, sites=[{"name": "a", **site}], suspend=False)
        for _ in range(3):
            settle(world)
            world.start_pods()
        return folder(world)

    assert after(data="ct", args=["--mended"]) == first
    other = after(data="mri", args=["--mended"])
    assert after(data="mri") == other != first
    assert after(data="ct", args=["--again"]) == first
