"""What a site's cache of base models keeps and deletes."""

import os
import shutil
import subprocess
import sys

import pytest

from fedjob.api.base_orders import Census, Orders
from fedjob.errors import ConfigError, ServerLost
from fedjob.pretrained.bundle import Bundle
from fedjob.pretrained.cache import Cache
from fedjob.pretrained.eviction import Entry, NoRoomError, choose_evictions
from harness.base_folders import SHARDS, read_folder, write_base

ON_A_FULL_VOLUME = """
import contextlib, itertools, pathlib, runpy, sys
site = runpy.run_path(sys.argv[1])["_Site"](pathlib.Path("volume"), quota_bytes=1 << 30, sizes=(1000, 300_000, 100_000))
site.use("a")
site.use("b")
with contextlib.suppress(OSError):
    for number in itertools.count():
        pathlib.Path(f"volume/{number}").write_bytes(bytes(int(sys.argv[2])))
site.use("a", running="b")
print(site.kept)
site.use("c", running="a")
print(site.kept)
"""


class _Site:
    """A cache with room for two of the models a, b and c. Each use is a minute after the last."""

    def __init__(self, folder, quota_bytes=250_000, sizes=(100_000,) * 3):
        self.quota_bytes = quota_bytes
        self.cache = Cache(folder / "cache")
        self.cache.folder.mkdir()
        self.bundles = {
            name: Bundle.of_folder(write_base(folder / name, size, ord(name)))
            for name, size in zip("abc", sizes, strict=True)
        }
        self.digests = {name: bundle.compute_digests().base for name, bundle in self.bundles.items()}
        self.downloads = ""
        self.time = 1000.0

    def use(self, name, running="", *, fails=False, size=None):
        def download(folder, _):
            if fails:
                raise ServerLost
            self.downloads += name
            shutil.copytree(self.bundles[name].folder, folder)

        self.time += 60
        size = size or self.bundles[name].size
        orders = Orders(digest=self.digests[name], size_bytes=size, quota_bytes=self.quota_bytes)
        self.cache.provide(orders, Census(time=self.time, digests=tuple(map(self.digests.get, running))), download)
        assert read_folder(self.find(name) / "files") == read_folder(self.bundles[name].folder)

    def find(self, name):
        return self.cache.folder / self.digests[name]

    @property
    def kept(self):
        return "".join(name for name in "abc" if (self.find(name) / "files").exists())


@pytest.fixture
def site(tmp_path):
    made = _Site(tmp_path)
    made.use("a")
    made.use("b")
    return made


def test_the_least_recently_used_model_makes_room(site):
    site.use("a")
    site.use("c")
    assert (site.downloads, site.kept) == ("abc", "ac")


def test_the_model_of_a_running_job_stays(site):
    with pytest.raises(NoRoomError, match=r"bases\.quota"):
        site.use("c", running="ab")
    site.use("c", running="a")
    assert site.kept == "ac"


def test_a_pod_that_starts_late_spares_the_models_of_later_jobs(site):
    site.time -= 600
    with pytest.raises(NoRoomError):
        site.use("c")


def test_a_rehearsal_keeps_its_model(site):
    site.time = 1e12
    with site.cache.borrow(site.digests["a"]), pytest.raises(NoRoomError):
        site.use("c", running="b")
    site.use("c", running="b")


def test_a_download_counts_in_full_from_its_start(site):
    with pytest.raises(ServerLost):
        site.use("c", fails=True)
    with pytest.raises(NoRoomError):
        site.use("a", running="bc")
    site.use("a", running="b")
    assert not site.find("c").exists()


def test_a_false_size_does_not_shrink_a_kept_model(site):
    site.use("a", size=1)
    site.use("c")
    assert site.kept == "ac"


@pytest.mark.parametrize("name", [SHARDS[0], "config.json", "added_tokens.json", "modeling.py", "1_Pooling/head.bin"])
def test_a_changed_model_is_downloaded_again(site, name):
    (site.find("a") / "files" / name).write_text("[]")
    site.use("a")
    assert (site.downloads, site.kept) == ("aba", "ab")


def test_a_model_whose_records_are_lost_still_counts(site):
    (site.find("b") / "size").unlink()
    (site.find("b") / "used").write_bytes(bytes(4))
    site.use("c")
    assert site.kept == "ac"


def test_the_volume_keeps_room_for_other_files_and_downloads():
    orders = Orders(digest="0" * 64, size_bytes=300, quota_bytes=10_000)
    idle = Entry("idle", 300, 300, 0, is_in_use=False, is_complete=True)
    arriving = Entry("arriving", 300, 0, 0, is_in_use=True, is_complete=False)
    assert choose_evictions(orders, [idle], 1000, 400) == []
    assert choose_evictions(orders, [idle], 1000, 399) == [idle]
    assert choose_evictions(orders.model_copy(update={"shares_volume": True}), [idle], 1000, 700) == [idle]
    with pytest.raises(NoRoomError, match="free space"):
        choose_evictions(orders, [idle, arriving], 1000, 399)
    with pytest.raises(ConfigError, match="larger one"):
        choose_evictions(orders, [], 320, 320)


@pytest.mark.parametrize(("options", "file_bytes"), [("size=1m", 4096), ("size=1m,nr_inodes=100", 0)])
def test_a_volume_without_a_free_block_or_inode_serves_and_evicts(tmp_path, options, file_bytes):
    (tmp_path / "volume").mkdir()
    mounted = ["unshare", "-rm", "sh", "-c", f'mount -t tmpfs -o {options} tmpfs volume && exec "$@"', "sh"]
    if not shutil.which("unshare") or subprocess.call([*mounted, "true"], cwd=tmp_path):
        pytest.skip("needs user namespaces")
    command = [*mounted, sys.executable, "-c", ON_A_FULL_VOLUME, __file__, str(file_bytes)]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    assert subprocess.check_output(command, cwd=tmp_path, env=environment, text=True).split() == ["ab", "ac"]
