"""An image from an archive runs by its digest, on real engines without a network."""

import subprocess

import pytest

from fedjob_site.engines.archives import read_contents
from harness.kubernetes.cluster import busybox

from .test_machine_faults import CURRENT, on, site  # noqa: F401 - a fixture

# ruff: noqa: F811


def write_archives(folder):
    """Return two OCI archives of the same name, with different digests and different values of $WHICH."""
    for which in ("first", "second"):
        busybox.write(folder / f"{which}.tar", f"WHICH={which}")
    return folder / "first.tar", folder / "second.tar"


def pin(archive):
    return f"{busybox.NAME}@{read_contents(archive).digest}"


@pytest.mark.nightly
@on(CURRENT, "Podman", "Podman from conda-forge", "Apptainer")
def test_a_digest_keeps_its_image_when_tags_move(site):
    first, second = write_archives(site.host.folder)
    digest = read_contents(first).digest

    site.host.run("fedjob-site", "load", first, pin(first))
    site.host.run("fedjob-site", "load", second, busybox.NAME)

    for name, image, expected in (
        ("a", pin(first), "first"),
        ("b", pin(second), "second"),
        ("c", busybox.NAME, "second"),
    ):
        site.start(name, "echo $WHICH started", image=image)
        assert f"{expected} started" in site.read_log(name)
    site.submit("unknown", "echo started", image=pin(first).replace(digest, f"sha256:{64 * '0'}"))
    site.expect("unknown", "waiting: ErrImagePull")


@on("Podman", "Apptainer")
def test_a_changed_archive_gets_no_digest(site):
    first, _ = write_archives(site.host.folder)
    first.write_bytes(first.read_bytes().replace(b"WHICH=first", b"WHICH=wrong"))

    done = site.host.run("fedjob-site", "load", first, pin(first), code=1)

    assert "stored" not in done.stdout
    assert "digest" in done.stderr.lower() or "does not match" in done.stderr


@on("Docker")
def test_docker_says_when_it_drops_a_digest(site):
    """The archive has both formats, as those of Docker 25 and later do."""
    both = site.host.folder / "busybox.tar"
    subprocess.run(["tar", "--concatenate", "--file", both, site.host.folder / "busybox.oci"], check=True)

    assert "jobs must use the tag" in site.host.run("fedjob-site", "load", both, busybox.NAME).stderr
    assert "use a registry" in site.host.run("fedjob-site", "load", both, pin(both), code=1).stderr
