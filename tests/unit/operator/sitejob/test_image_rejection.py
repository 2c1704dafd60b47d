"""Training images of real releases, started with the operator's commands, and what the status says of those that fail."""

import json
import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest

from fedjob import __version__
from fedjob_operator import names
from fedjob_operator.resources import image_rejection
from fedjob_site.launcher.pod_spec import PodSpec, unescape
from fedjob_site.slurm.split import describe_resident
from harness import releases

pytestmark = pytest.mark.security
CONFIG = f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}"
SCRIPT = ["python", "-c", "open('ran', 'w')"]
IN_A_SHELL = ["/bin/sh", "-c", ": > ran"]


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    """The directory with the package of each release, by its version."""
    commits = {"0.2.0": releases.V0_2, "0.4.0": releases.V0_4, "0.5.0": releases.V0_5}
    return {
        version: releases.unpack(commit, tmp_path_factory.mktemp(commit)) / "runtime"
        for version, commit in commits.items()
    }


def run(command, image, directory, **variables):
    variables |= {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "PYTHONPATH": str(image)}
    words = list(map(unescape, command))
    return subprocess.run(words, cwd=directory, env=variables, capture_output=True, text=True, check=False)


def set_limits(world, **exchange):
    policy = world.objects[(names.SITE_POLICY.name, "team-a", "default")]
    world.put(names.SITE_POLICY, "team-a", "default", spec={**policy["spec"], "limits": {"exchange": exchange}})


def find_pod_spec(world, role):
    return world.jobs(role)[0]["spec"]["template"]["spec"]


def fail_site(world, key, done):
    """End the script of site a as a process has ended, and return the site's entry in the job's status."""
    world.end_pod(world.script("a"), done.returncode, done.stderr)
    world.next_run(timedelta(minutes=1))
    return next(site for site in world.status(key)["sites"] if site["name"] == "a")


def assert_rejected(site, message):
    assert (site["state"], site["reason"], site.get("restarts", 0)) == ("Failed", "ImageUnsupported", 0)
    assert site["message"].startswith(message)
    assert "set spec.trainer.image" in site["message"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("version", "command", "exchange"),
    [
        ("0.2.0", SCRIPT, {}),
        ("0.4.0", SCRIPT, {"lastWords": "ExitCode"}),
        ("0.4.0", IN_A_SHELL, {}),
        ("0.4.0", SCRIPT, {"scriptLog": "Send"}),
    ],
)
def test_an_unsupported_image_is_rejected_before_its_script_starts(world, images, tmp_path, version, command, exchange):
    set_limits(world, **exchange)
    key = world.submit(trainer={"command": command, "files": {"net.py": ""}})
    world.up(key)
    done = run(find_pod_spec(world, names.CLIENT)["containers"][0]["command"], images[version], tmp_path)
    assert not (tmp_path / "ran").exists()
    assert done.stderr.endswith(f"is {version}, expected 0.5 or later; rebuild the image\n")
    expected = f"the training image has fedjob {version}, but fedjob {__version__} needs 0.5 or later"
    assert_rejected(fail_site(world, key, done), expected)


@pytest.mark.integration
@pytest.mark.parametrize("command", [SCRIPT, IN_A_SHELL])
def test_the_oldest_supported_image_runs_its_script(world, images, tmp_path, command):
    world.up(world.submit(trainer={"command": command, "files": {"net.py": ""}}))
    done = run(find_pod_spec(world, names.CLIENT)["containers"][0]["command"], images["0.5.0"], tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "ran").exists()


@pytest.mark.integration
@pytest.mark.parametrize(("version", "found"), [("0.4.0", "fedjob 0.4.0"), ("", "an unknown version of fedjob")])
def test_a_slurm_site_rejects_an_image_without_a_supported_fedjob(world, images, tmp_path, version, found):
    (tmp_path / "fedjob.py").write_text("raise ImportError")
    key = world.submit()
    world.up(key)
    spec = find_pod_spec(world, names.CLIENT)
    resident = describe_resident(PodSpec.model_validate(spec, extra="ignore"))
    done = run(resident.container.command, images.get(version, tmp_path), tmp_path)
    assert_rejected(fail_site(world, key, done), f"the training image has {found}, but")


@pytest.mark.integration
def test_a_job_fails_at_once_if_an_unsupported_image_is_to_create_its_model(world, images, tmp_path):
    key = world.submit(model={"initial": {"object": "net:weights"}})
    world.settle()
    world.start_pods()
    done = run(find_pod_spec(world, names.SERVER)["initContainers"][0]["command"], images["0.4.0"], tmp_path)
    [pod] = world.pods(names.SERVER)
    world.end_pod(pod, 1)
    end = {"name": names.INITIAL_MODEL, "state": {"terminated": {"exitCode": done.returncode, "message": done.stderr}}}
    world.put(names.POD, "team-a", pod["metadata"]["name"], status={"phase": "Failed", "initContainerStatuses": [end]})
    world.settle()
    [failed] = [each for each in world.status(key)["conditions"] if each["type"] == "Failed"]
    assert (failed["status"], world.status(key)["server"]["run"]) == ("True", 1)
    assert failed["message"].startswith("the training image has fedjob 0.4.0, but")


@pytest.mark.integration
@pytest.mark.parametrize("level", ["Location", "ExitCode"])
@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("0.4.0", "fedjob 0.4.0, but"),  # in an environment that the wrapper does not see
        ("0.5.0", "fedjob 0.5.0, which does not support the setting buffers"),
        ("today", f"fedjob {__version__}, which does not support the setting buffers"),
    ],
)
def test_an_image_that_lacks_a_setting_is_rejected_with_its_name(world, images, tmp_path, version, expected, level):
    set_limits(world, lastWords=level)
    key = world.submit()
    world.up(key)
    maps = (raw for (kind, _, _), raw in world.objects.items() if kind == names.CONFIG_MAP.name)
    written = next(raw["data"] for raw in maps if raw["metadata"]["labels"][names.ROLE_LABEL] == names.CLIENT)
    config = tmp_path / "config.json"
    config.write_text(json.dumps(json.loads(written[names.CONFIG_FILE]) | {"buffers": "Later", "version": "9.0.0"}))
    image = images.get(version, releases.ROOT / "runtime")
    done = run(["python", "-c", "import fedjob; fedjob.init()"], image, tmp_path, FEDJOB_CONFIG=str(config))
    done.stderr = done.stderr.replace(str(config), CONFIG)
    assert_rejected(fail_site(world, key, done), f"the training image has {expected}")


@pytest.mark.parametrize(
    "message",
    [
        image_rejection.RECORD % "0.4.0-secret",
        image_rejection.RECORD % "secret",
        f"ConfigError: {CONFIG}: fedjob 0.5.0+secret in this image does not support secret, buffers.secret, written by",
    ],
)
def test_a_script_cannot_send_text_in_a_rejection(message):
    told = image_rejection.explain(message)
    assert told.startswith("the training image has")
    assert "secret" not in told
