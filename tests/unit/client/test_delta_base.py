"""A site keeps a base for lossless deltas only where its disk has room to spare."""

import shutil
from types import SimpleNamespace

from fedjob.client import delta_base


def test_state_that_a_script_keeps_needs_room_to_grow(tmp_path):
    traits = SimpleNamespace(sites_keep_correction=False)
    config = SimpleNamespace(work=tmp_path, traits=traits, int8_diff=False, masking=None, noise=None)
    assert delta_base.has_room(config, 1 << 20)
    (tmp_path / "script").mkdir()
    with (tmp_path / "script" / "keep-000000-000-digest").open("wb") as sparse:
        sparse.truncate(2 * shutil.disk_usage(tmp_path).free)
    assert not delta_base.has_room(config, 1 << 20)
