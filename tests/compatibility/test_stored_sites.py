"""A machine's home and a hub's backup of each release open whole. tests/e2e restores the backup on a control plane."""

import json

import pytest

from fedjob.cli.cluster.hub_restore import read_backup
from harness import releases, stored_state


@pytest.mark.parametrize("release", releases.having(releases.SITE_HOME))
def test_a_stored_home_keeps_its_key_approvals_budget_and_audit_log(release, tmp_path):
    stored_state.check_home(releases.FOLDER / release / releases.SITE_HOME, tmp_path)


@pytest.mark.parametrize("release", releases.having(releases.HUB_BACKUP))
def test_a_stored_backup_is_read_and_one_of_a_newer_format_is_refused(release, tmp_path):
    folder = releases.extract(releases.FOLDER / release / releases.HUB_BACKUP, tmp_path)
    saved = [each.job["metadata"]["name"] for each in read_backup(folder).jobs if each.volume]
    assert saved == [stored_state.COMPLETE, stored_state.RUNNING]

    index = folder / "hub.json"
    index.write_text(json.dumps(json.loads(index.read_text()) | {"format": 2}))
    with pytest.raises(ValueError, match=r"format: .* of a later release"):
        read_backup(folder)
