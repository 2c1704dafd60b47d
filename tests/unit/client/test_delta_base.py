"""A site keeps one base for lossless deltas, and only where its disk has room to spare."""

import shutil
import threading
from types import SimpleNamespace

import numpy as np

from fedjob.client.link import delta_base
from fedjob.client.link.download_cache import DownloadCache
from fedjob.transport.objects.chunks import Chunk
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire.wire_pb2 import Part


def test_state_that_a_script_keeps_needs_room_to_grow(tmp_path):
    traits = SimpleNamespace(sites_keep_correction=False)
    config = SimpleNamespace(work=tmp_path, traits=traits, int8_diff=False, masking=None, noise=None, overlaps=False)
    assert delta_base.has_room(config, 1 << 20)
    (tmp_path / "script").mkdir()
    with (tmp_path / "script" / "keep-000000-000-digest").open("wb") as sparse:
        sparse.truncate(2 * shutil.disk_usage(tmp_path).free)
    assert not delta_base.has_room(config, 1 << 20)


def test_sites_of_a_local_run_leave_room_for_each_other(tmp_path):
    traits = SimpleNamespace(sites_keep_correction=False)
    settings = {"work": tmp_path / "a", "traits": traits, "int8_diff": False, "masking": None, "noise": None}
    settings["overlaps"] = False
    size = shutil.disk_usage(tmp_path).free // 100
    assert delta_base.may_crowd_others(SimpleNamespace(is_local=True, sites=range(50), **settings), size)
    assert not delta_base.may_crowd_others(SimpleNamespace(is_local=True, sites=range(2), **settings), size)
    assert not delta_base.may_crowd_others(SimpleNamespace(is_local=False, sites=range(50), **settings), size)


def test_a_new_base_replaces_the_old_one_at_once_and_leaves_no_other_file(tmp_path):
    for number in range(3):
        download = write_values(tmp_path / "download", {"w": np.full(4, number)})
        delta_base.replace(tmp_path, download.digest, download.path, recycles=False)
        download.path.unlink()
        assert delta_base.find(tmp_path).digest == download.digest
    for thread in threading.enumerate():
        if thread.name == "fedjob-delete":
            thread.join()
    assert list(tmp_path.iterdir()) == [delta_base.find(tmp_path).path]


def test_downloads_take_turns_in_two_files(tmp_path):
    folder, inodes = tmp_path / "work", []
    for number in range(4):
        model = write_values(tmp_path / "model", {"w": np.full(9 - number, number)})
        cache = DownloadCache(folder, Part(name="params", size=model.size, digest=model.digest))
        cache.keep_as_base()
        cache.keep(Chunk(0, 0, model.digest_at(0), model.path.read_bytes()))
        assert len(list(folder.glob("replaced*"))) == 0
        cache.finish()
        base = delta_base.find(folder).path
        assert base.read_bytes() == model.path.read_bytes()
        inodes.append(base.stat().st_ino)
    assert inodes[2:] == inodes[:2]
    delta_base.delete(folder)
    assert not list(folder.iterdir())
