"""The tutorial's notebooks run, each in an empty folder, and show what their text says."""

from __future__ import annotations

import ast
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import nbformat
import pytest

from harness import tutorial

CENTRAL, FEDERATED, NON_IID, TRACKING, PRIVACY = tutorial.NOTEBOOKS
LAST_ACCURACIES = "fedavg.metrics['accuracy'], scaffold.metrics['accuracy']"
# The last accuracy of steps 1 and 2, to which later steps refer. Processors may differ by an image or two.
CENTRAL_ACCURACY, IID_ACCURACY = 0.95, 0.933


def result(path: Path, folder: Path, expression: str, edits: dict[str, str] | None = None, times: int = 1) -> Any:
    """Run a notebook, after replacing texts in its code, and return the value of an expression in its kernel."""
    sources = tutorial.sources(path, "code")
    for old, new in (edits or {}).items():
        assert any(old in source for source in sources)
        sources = [source.replace(old, new) for source in sources]
    cells = [nbformat.v4.new_code_cell(source) for source in [*sources * times, f"print(repr(({expression})))"]]
    notebook = nbformat.v4.new_notebook(cells=cells)
    tutorial.execute(notebook, folder)
    *_, picture, value = notebook.cells
    assert {"image/png", "image/svg+xml"} & set(picture.outputs[-1].data)
    assert {each.name for each in folder.iterdir()} <= {f"step{path.name[0]}", "runs"}
    return ast.literal_eval("".join(output.text for output in value.outputs))


@pytest.mark.nightly
def test_central_training_reaches_the_baseline(tmp_path: Path) -> None:
    images, history = result(CENTRAL, tmp_path, "len(y), history")
    assert images == 1797
    assert history[-1] == pytest.approx(CENTRAL_ACCURACY, abs=0.012)


@pytest.mark.nightly
def test_fedavg_ends_a_little_below_it(tmp_path: Path) -> None:
    history = result(FEDERATED, tmp_path, "run.history.accuracy.tolist()")
    assert history[0] < 0.2
    assert history[-1] == pytest.approx(IID_ACCURACY, abs=0.01)
    assert {"model.safetensors", "logs", "report.html"} <= {
        each.name for each in (tmp_path / "runs/digits-01").iterdir()
    }


@pytest.mark.nightly
def test_scaffold_wins_back_most_of_what_fedavg_loses(tmp_path: Path) -> None:
    fedavg, scaffold = result(NON_IID, tmp_path, LAST_ACCURACIES)
    assert IID_ACCURACY - fedavg > 0.03
    assert (scaffold - fedavg) / (IID_ACCURACY - fedavg) > 0.6


@pytest.mark.nightly
def test_tensorboard_has_every_site_and_a_loss_that_jumps_between_rounds(tmp_path: Path) -> None:
    losses = result(TRACKING, tmp_path, "[line.get_ydata().tolist() for line in axes.lines]")
    assert len({file.parent for file in tmp_path.rglob("events.out.tfevents.*")}) == 1 + 5
    assert len(losses) == 2
    for loss in losses:
        batches, rest = divmod(len(loss), 10)
        assert rest == 0
        first, last = loss[::batches], loss[batches - 1 :: batches]
        assert all(end < start for start, end in zip(first, last, strict=True))
        assert all(end < start for end, start in zip(last, first[1:], strict=False))


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_masks_cost_no_accuracy_and_noise_does(tmp_path: Path) -> None:
    expression = "list(accuracy.values()), [run.metrics for run in runs.values()]"
    (plain, masked, weak, strong), metrics = result(PRIVACY, tmp_path, expression)
    assert masked == plain
    # No seed repeats the noise. These bounds are five standard deviations from the means, 0.86 and 0.55.
    assert weak > 0.72
    assert 0.2 < strong < plain
    assert [bool(each) for each in metrics] == [True, True, False, False]
    folders = sorted((tmp_path / "runs").iterdir())
    logged = [any(file.stat().st_size for file in each.glob("metrics.jsonl")) for each in folders]
    assert logged == [True, True, False, False]


@pytest.mark.full
@pytest.mark.parametrize("seed", range(5))
def test_scaffold_leads_with_every_seed(tmp_path: Path, seed: int) -> None:
    seeded = {"manual_seed(0)": f"manual_seed({seed})", "seed: 0": f"seed: {seed}"}
    fedavg, scaffold = result(NON_IID, tmp_path, LAST_ACCURACIES, seeded)
    assert 1 <= round(100 * (scaffold - fedavg)) <= 7


@pytest.mark.full
def test_scaffold_gains_nothing_on_iid_data(tmp_path: Path) -> None:
    fedavg, scaffold = result(NON_IID, tmp_path, LAST_ACCURACIES, {', "label", classes=2': ""})
    assert abs(scaffold - fedavg) < 0.01


@pytest.mark.rotate(1)
@pytest.mark.nightly
@pytest.mark.timeout(600)
@pytest.mark.parametrize("path", tutorial.NOTEBOOKS, ids=lambda path: path.stem)
def test_a_notebook_runs_twice_in_a_kernel_with_the_same_models(tmp_path: Path, path: Path) -> None:
    result(path, tmp_path, "None", times=2)
    models = [file.read_bytes() for file in sorted(tmp_path.glob("runs/*/model.safetensors"))]
    first, second = models[: len(models) // 2], models[len(models) // 2 :]
    same = {CENTRAL: [], FEDERATED: [True], NON_IID: [True] * 2, TRACKING: [True], PRIVACY: [True, True, False, False]}
    assert [one == other for one, other in zip(first, second, strict=True)] == same[path]


@pytest.mark.nightly
def test_the_command_sends_a_finished_run_to_mlflow(tmp_path: Path) -> None:
    from mlflow import MlflowClient

    result(TRACKING, tmp_path, "None")
    (line,) = re.findall(r"^fedjob track .*", "\n".join(tutorial.sources(TRACKING, "markdown")), re.M)
    program, *arguments = shlex.split(line, comments=True)
    subprocess.run([Path(sys.executable).with_name(program), *arguments], cwd=tmp_path, check=True)
    client = MlflowClient(f"sqlite:///{tmp_path}/mlflow.db")
    runs = client.search_runs([client.get_experiment_by_name("digits").experiment_id])
    assert sum("logged/loss" in run.data.metrics for run in runs) == 5
