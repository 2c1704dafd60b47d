"""After a power failure at any moment, a job continues from its disk and ends with the same model."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from fedjob.api.config import ServerConfig
from fedjob.server import __main__, final_model, saved_states
from fedjob.server.job_run import new_run
from fedjob.server.state import checkpoint
from fedjob.telemetry.records import HISTORY_FILE, RoundRecord, append, read_history
from fedjob.transport.objects.tensor_file import file_digest, open_tensor_file
from fedjob.workflows import fedavg
from harness.power import job
from harness.power.disk import Kept
from power.conftest import PowerDisk

KEPT: tuple[Kept, ...] = ("nothing", "names", "some")
NEVER = 1 << 30  # no failure while the server runs, only after its end
CUTS = int(os.environ.get("POWER_CUTS", "8"))  # number of power failures for each kind of loss


@pytest.fixture(scope="session")
def undisturbed(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The digest of the model without power failures."""
    folder = tmp_path_factory.mktemp("undisturbed")
    assert job.live(job.config(folder, folder / "initial")) == (0, ["Complete", "Complete"])
    return file_digest(folder / "run" / final_model.MODEL_FILE)


@pytest.mark.parametrize("kept", [pytest.param(k, marks=() if k == "some" else pytest.mark.nightly) for k in KEPT])
def test_a_power_failure_at_any_change_costs_only_some_rounds(
    kept: Kept, power: PowerDisk, tmp_path: Path, undisturbed: str
) -> None:
    configuration = job.config(power.folder, tmp_path / "initial")
    assert job.live(configuration)[0] == 0
    changes = power.fail_at(-1)
    draw = random.Random(kept)
    for cut in [*draw.sample(range(changes), min(CUTS, changes)), NEVER]:
        _one_cut(power, configuration, cut, kept, undisturbed)


def _one_cut(power: PowerDisk, configuration: ServerConfig, cut: int, kept: Kept, undisturbed: str) -> None:
    power.new()
    power.fail_at(cut)
    _, told = job.live(configuration)
    power.power_back(kept, cut)
    where = f"cut before change {cut}, kept {kept}"
    assert told or cut != NEVER
    if told:
        assert '"state": "Complete"' in (power.folder / "state" / "job.json").read_text(), (
            f"{where}: the sites were told of the end, but it is not on disk"
        )
    assert job.live(configuration)[0] == 0, where
    assert file_digest(power.folder / "run" / final_model.MODEL_FILE) == undisturbed, where
    history = read_history(power.folder / "run" / HISTORY_FILE)
    assert [r.round for r in history if r.kind == "Train"] == [0, 1, 2], where


def test_a_state_without_its_history_is_skipped_for_an_earlier_one(tmp_path: Path) -> None:
    configuration = job.config(tmp_path, tmp_path / "initial.safetensors")
    folder, history = tmp_path / "state" / "checkpoint", tmp_path / "run" / HISTORY_FILE
    history.parent.mkdir()
    model = open_tensor_file(tmp_path / "initial.safetensors")
    for rounds in (1, 2):
        checkpoint.save(folder, fedavg.State(rounds, model), 0.0)
        if rounds == 1:
            append(history, RoundRecord(0))
            checkpoint.make_durable(folder)
    coordinator = __main__._coordinator(configuration)
    assert saved_states.resume(new_run(configuration, coordinator)).round == 1
    append(history, RoundRecord(1))
    checkpoint.save(folder, fedavg.State(2, model), 0.0)
    assert saved_states.resume(new_run(configuration, coordinator)).round == 2
