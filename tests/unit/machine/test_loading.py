"""The names of an image from an archive, and the options of `join` that replace a site.yaml."""

import hashlib
import io
import json
import tarfile

import pytest

from fedjob.api.limits import IMAGE_INDEX_BYTES
from fedjob.errors import ConfigError, FedJobError
from fedjob.trust.security import join_code
from fedjob_site import config
from fedjob_site.cli import first_settings, joining, loading
from fedjob_site.engines import archives
from fedjob_site.home import Home

HEX = hashlib.sha256(b"{}").hexdigest()
DIGEST = f"sha256:{HEX}"
BLOB = (f"blobs/sha256/{HEX}", "{}")
DOCKER = ("manifest.json", '[{"RepoTags": ["digits:2"]}]')


def index(name="localhost/a:1", padding=0):
    entry = {"digest": DIGEST, "annotations": {"org.opencontainers.image.ref.name": name}}
    return "./index.json", json.dumps({"manifests": [entry]}) + " " * padding


def write(folder, *members):
    with tarfile.open(folder / "image.tar", "w") as tar:
        for name, text in members:
            info = tarfile.TarInfo(name)
            info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
    return folder / "image.tar"


@pytest.mark.parametrize(
    ("member", "given", "expected"),
    [
        (index(), "", ("localhost/a:1", DIGEST)),
        (index(), f"localhost/b:2@{DIGEST}", ("localhost/b:2", DIGEST)),
        (index(), f"localhost/b@{DIGEST}", (f"localhost/b:sha256-{HEX}", DIGEST)),
        (DOCKER, "", ("docker.io/library/digits:2", "")),
        (("index.json", "[]"), "localhost/b:2", ("localhost/b:2", "")),
    ],
)
def test_an_image_has_the_given_name_or_its_own(member, given, expected, tmp_path):
    image = loading.identify(write(tmp_path, member), given)
    assert (image.name, image.digest) == expected


@pytest.mark.parametrize(
    ("members", "given", "error"),
    [
        ([index()], f"localhost/a@sha256:{64 * '0'}", f"but the archive has {DIGEST}"),
        ([DOCKER], f"localhost/a@{DIGEST}", "the archive has none"),
        ([index(), index()], f"localhost/a@{DIGEST}", "the archive has none"),
        ([index()], "localhost/a", "another tag"),
        ([index("1.0")], "", "does not name one image"),
        ([index(padding=IMAGE_INDEX_BYTES.value)], "", "does not name one image"),
        ([index("localhost/*:1")], "", "invalid reference"),
        ([BLOB], "", "podman save"),
    ],
)
def test_a_name_that_the_archive_does_not_support_is_rejected(members, given, error, tmp_path):
    with pytest.raises(FedJobError, match=error):
        loading.identify(write(tmp_path, *members), given)


def test_a_truncated_archive_and_a_replaced_blob_are_found(tmp_path):
    archives.verify_blobs(write(tmp_path, index(), BLOB))
    archive = write(tmp_path, index(), BLOB, (BLOB[0], 4096 * "x"))
    with pytest.raises(FedJobError, match="does not match its digest"):
        archives.verify_blobs(archive)
    archive.write_bytes(archive.read_bytes()[:4000])
    with pytest.raises(FedJobError, match="expected a complete"):
        loading.identify(archive)


@pytest.mark.parametrize("name", ["no", "2024", "1e3", "09", "0o7"])
def test_names_and_paths_stay_text(name, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/a")
    text = first_settings.describe([f"{name}=~/Ärzte #1 {{a=b}}/"], "localhost/a:1")
    assert str(config.parse(text, "site.yaml", tmp_path).data_folders[name]) == "/home/a/Ärzte #1 {a=b}"


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"datasets": ["/srv/a"]}, "expected NAME=DIR"),
        ({"datasets": ["My_Data=/srv/a"]}, "expected a NAME"),
        ({"datasets": ["a=/srv/a,b=/srv/b"]}, "expected a DIR"),
        ({"datasets": ["a=/srv/a", "a=/srv/b"]}, "given twice"),
        ({"archive": None}, "needs --load"),
        ({"policy": "site.yaml"}, "not allowed with --policy"),
        ({}, "has other settings"),
    ],
)
def test_join_names_a_wrong_option_and_never_replaces_a_policy(changes, error, tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "refuse_root", lambda: None)
    home = Home(tmp_path)
    home.config_file.write_text("engine: Podman\n")
    code = join_code.write(join_code.JoinCode("a", "hub.invalid:443", "fedjob.local", "ca", "secret"))
    options = {"policy": None, "datasets": ["a=/srv/a"], "archive": write(tmp_path, index()), **changes}

    with pytest.raises(ConfigError, match=f"^--data: .*{error}"):
        joining.join(home, code, queue_seconds=0, **options)

    assert home.config_file.read_text() == "engine: Podman\n"
