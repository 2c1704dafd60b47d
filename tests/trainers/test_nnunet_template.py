"""The template nnunet gives the plan, the weights and the Dice scores that nnU-Net gives by itself."""

from __future__ import annotations

import importlib
import json
import os
import random
import re
import shutil
import zlib
from pathlib import Path

import nibabel as nib
import numpy as np
import pandas as pd
import pytest
import torch

import fedjob
from fedjob import testing
from fedjob.api import FedAvg
from fedjob.tabular.statistics.site_tables import render_pooled_results
from trainers.imaging_project import generate, open_project, read_commands, rewrite, run_step, shell

pytestmark = pytest.mark.filterwarnings("ignore")
DATASET = "Dataset001_Federated"
MODEL = f"{DATASET}/nnUNetTrainer__nnUNetPlans__3d_fullres"
SITES = ("site-1", "site-2", "site-3")
INTENSITIES = "foreground_intensity_properties_per_channel"


@pytest.fixture
def project(tmp_path):
    threads = torch.get_num_threads()
    torch.set_num_threads(1)  # as at the sites, whose results depend on it
    with open_project("nnunet", tmp_path) as found:
        yield found
    torch.set_num_threads(threads)


def derive_plan(project):
    """Run the step that pools the fingerprints, and return the plan."""
    result = run_step(project / "job.yaml", 1)
    assert not result.warnings
    inputs = project.parent / "inputs"
    (inputs / "fingerprint").mkdir(parents=True, exist_ok=True)
    for name, text in render_pooled_results(result.history, SITES).items():
        (inputs / "fingerprint" / name).write_text(text)
    return importlib.import_module("plan").Plan(inputs)


def plan_centrally(directory, dataset, voxels):
    """Return the plans that nnU-Net makes for the three sites' cases in one directory."""
    from nnunetv2.experiment_planning.dataset_fingerprint.fingerprint_extractor import DatasetFingerprintExtractor
    from nnunetv2.experiment_planning.experiment_planners.default_experiment_planner import ExperimentPlanner

    cases = {
        f"{label.parts[-3]}-{label.name}": {
            "images": sorted(map(str, label.parents[1].glob(f"imagesTr/{label.name.removesuffix('.nii.gz')}_*"))),
            "label": str(label),
        }
        for label in sorted(directory.glob("scans/site-[123]/labelsTr/*"))
    }
    (directory / "raw" / DATASET).mkdir(parents=True)
    described = dataset | {"numTraining": len(cases), "dataset": cases}
    (directory / "raw" / DATASET / "dataset.json").write_text(json.dumps(described))
    os.environ.update(nnUNet_raw=str(directory / "raw"), nnUNet_preprocessed=str(directory / "central"))
    extractor = DatasetFingerprintExtractor(DATASET, num_processes=1)
    extractor.num_foreground_voxels_for_intensitystats = voxels
    extractor.run()
    ExperimentPlanner(DATASET).plan_experiment()
    return json.loads((directory / "central" / DATASET / "nnUNetPlans.json").read_text())


def write_cases(directory, thicknesses, channels, *, has_margin=False):
    """Write a case of random size for each slice thickness, to the sites in turn and in their orientations."""
    rng = np.random.default_rng(len(thicknesses))
    for number, thickness in enumerate(thicknesses):
        site = directory / SITES[number % 3]
        shape = (*rng.integers(30, 60, 2), rng.integers(7, 13))
        label = (rng.random(shape) < rng.uniform(0.1, 0.5)).astype(np.uint8)
        images = [rng.gamma(4, 20, shape).astype("f4") + rng.normal(0, 30) for _ in range(channels)]
        for image in (*images, label) if has_margin else ():
            image[: shape[0] // 3] = 0
        affine = np.diag([*[rng.uniform(0.6, 1)] * 2, thickness, 1])
        turn = nib.orientations.axcodes2ornt(("RAS", "LPS", "SLA")[number % 3])
        files = {f"imagesTr/c{number}_{channel:04}": image for channel, image in enumerate(images)}
        for name, voxels in {**files, f"labelsTr/c{number}": label}.items():
            (site / name).parent.mkdir(parents=True, exist_ok=True)
            nib.Nifti1Image(voxels, affine).as_reoriented(turn).to_filename(site / f"{name}.nii.gz")


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("thicknesses", "modalities", "voxels"),
    [
        pytest.param([5] * 28 + [2.5, 3], ["CT"], 1e7, id="nearly constant"),
        pytest.param(np.linspace(0.7, 2, 31), ["CT"], 1e8, id="odd", marks=pytest.mark.nightly),
        pytest.param(np.linspace(0.7, 2, 32), ["MR", "CT"], 1e8, id="even", marks=pytest.mark.nightly),
        pytest.param([5] * 10 + [10] * 25, ["MR"], 1e5, id="thick, shared", marks=pytest.mark.nightly),
        pytest.param(np.linspace(5, 10, 104), ["MR"], 1e5, id="thick, many", marks=pytest.mark.nightly),
    ],
)
def test_the_plan_is_nnunets_own_for_the_pooled_cases(project, tmp_path, monkeypatch, thicknesses, modalities, voxels):
    monkeypatch.setattr(importlib.import_module("data"), "MODALITIES", modalities)
    write_cases(tmp_path / "scans", thicknesses, len(modalities), has_margin="MR" in modalities)
    plan = derive_plan(project)
    expected = plan_centrally(tmp_path, plan.dataset, voxels)
    assert plan.plans | {INTENSITIES: None} == expected | {INTENSITIES: None}

    for channel, modality in enumerate(modalities):
        found, own = (plans[INTENSITIES][str(channel)] for plans in (plan.plans, expected))
        names = ("mean", "std", "median", "percentile_00_5", "percentile_99_5") if modality == "CT" else ()
        assert found == pytest.approx({name: own[name] for name in names}, abs=0.01 * own["std"])


@pytest.mark.nightly
def test_few_thick_slices_get_the_quartile_instead_of_one_scans_spacing(project, tmp_path):
    thicknesses = np.linspace(5, 10, 41)
    write_cases(tmp_path / "scans", thicknesses, 1)
    assert derive_plan(project).configuration.spacing[0] == np.quantile(thicknesses, 0.25)


@pytest.mark.nightly
@pytest.mark.timeout(300)
def test_a_round_warns_of_a_trial_and_rejects_a_model_of_another_plan(project, tmp_path, monkeypatch):
    write_cases(tmp_path / "scans", [1] * 24, 1)
    rewrite(tmp_path / "scans", lambda voxels: voxels[:16, :16, :16])
    plan = derive_plan(project)
    monkeypatch.setenv("FEDJOB_INPUTS", str(tmp_path / "inputs"))
    monkeypatch.setenv("ITERATIONS", "1")
    monkeypatch.setenv("WORKERS", "0")
    script = testing.Script(lambda: importlib.import_module("train").main(str(tmp_path / "results")))
    result = testing.run(FedAvg(rounds=1, options={"evaluate": True}), None, {"site-1": script})
    assert [warning.reason for warning in result.warnings] == ["ShortTraining"]
    assert "dice_organ" in result.history[-1].metrics
    assert not list((tmp_path / "output").iterdir())

    network = plan.build_network()
    plan.load_weights(network, result.params)
    assert all(torch.equal(tensor, result.params[name]) for name, tensor in network.named_parameters())
    rewrite(tmp_path / "scans/site-2/imagesTr", lambda voxels: voxels + 1)
    with pytest.raises(ValueError, match="made for another plan"):
        derive_plan(project).load_weights(network, result.params)


@pytest.mark.nightly
def test_preprocessed_cases_are_kept_but_never_stale(project, tmp_path, monkeypatch, capsys):
    write_cases(tmp_path / "scans", [3] * 24, 1)
    plan = derive_plan(project)
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path / "scans/site-1"))
    data, preprocess = map(importlib.import_module, ("data", "preprocess"))
    cases = data.find_cases()

    def count_preprocessed(plan, cases):
        preprocess.preprocess(plan, cases, workers=1)
        assert len(list(preprocess.DIRECTORY.rglob("*.pkl"))) == len(cases)
        return int(re.search(r"preprocessing (\d+)", capsys.readouterr().out)[1])

    assert [count_preprocessed(plan, cases) for _ in range(2)] == [8, 0]
    next(preprocess.DIRECTORY.rglob("*_seg.b2nd")).unlink()
    assert count_preprocessed(plan, cases) == 1
    rewrite(tmp_path / "scans/site-1/labelsTr", lambda label: label * 2)
    assert count_preprocessed(plan, cases[1:]) == 7
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path / "scans"))
    rewrite(tmp_path / "scans/site-2/imagesTr", lambda voxels: voxels + 1)
    assert count_preprocessed(derive_plan(project), cases[1:]) == 7


def is_held_out(label):
    return fedjob.fold([label.name.removesuffix(".nii.gz")], 5)[0] == 0


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_the_guide_runs_and_nnunet_reproduces_the_dice_without_fedjob(tmp_path):
    from nnunetv2.evaluation.evaluate_predictions import compute_metrics
    from nnunetv2.imageio.simpleitk_reader_writer import SimpleITKIO

    assert "warning" not in shell("".join(read_commands("Run a study")), tmp_path).lower()
    project = tmp_path / "liver"
    export, predict = read_commands("Predict without fedjob")
    shell(export, project)
    (tmp_path / "without").mkdir()
    (tmp_path / "without/fedjob.py").write_text("raise ImportError")
    shell(f"! python -c 'import fedjob'\n{predict}", project, PYTHONPATH=str(tmp_path / "without"))

    held_out = [label for label in project.glob("scans/site-[123]/labelsTr/*") if is_held_out(label)]
    (project / "held-out").mkdir()
    for label in held_out:
        image = label.parents[1] / "imagesTr" / label.name.replace(".nii", "_0000.nii")
        shutil.copy(image, project / "held-out" / f"{label.parts[-3]}{image.name}")
    shell(predict.replace("scans/site-4/imagesTr", "held-out"), project, PYTHONPATH=str(tmp_path / "without"))

    reported = pd.read_csv(project / "runs/liver-series-01/liver-01/tables.csv").set_index(["scope", "class"])
    pairs = {
        "pooled": [(label, f"{label.parts[-3]}{label.name}") for label in held_out],
        "external": [(label, label.name) for label in project.glob("scans/site-4/labelsTr/*")],
    }
    for scope, files in pairs.items():
        found = [compute_metrics(str(a), str(project / "predicted" / b), SimpleITKIO(), [1, 2]) for a, b in files]
        for label, name in ((1, "organ"), (2, "lesion")):
            dice = np.nanmean([case["metrics"][label]["Dice"] for case in found])
            assert reported.loc[(scope, name), "mean"] == pytest.approx(dice, abs=1e-6)
            assert dice > 0.7
    assert reported.loc[("external", "organ"), "examples"] == 12


def build_trainer(directory, site, plans, dataset, rounds):
    """Return nnU-Net's trainer for a site's training cases, and their number."""
    from nnunetv2.preprocessing.preprocessors.default_preprocessor import DefaultPreprocessor
    from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer

    os.environ.update(nnUNet_preprocessed=str(directory / site), nnUNet_results=str(directory), nnUNet_n_proc_DA="0")
    trainer = nnUNetTrainer(plans | {"continue_training": False}, "3d_fullres", "all", dataset, torch.device("cpu"))
    trainer.num_epochs = rounds
    Path(trainer.preprocessed_dataset_folder).mkdir(parents=True)
    labels = [label for label in directory.glob(f"scans/{site}/labelsTr/*") if not is_held_out(label)]
    for label in labels:
        name = label.name.removesuffix(".nii.gz")
        files = f"{trainer.preprocessed_dataset_folder}/{name}", [label.parents[1] / f"imagesTr/{name}_0000.nii.gz"]
        settings = trainer.plans_manager, trainer.configuration_manager, dataset
        DefaultPreprocessor(verbose=False).run_case_save(*files, label, *settings)
    torch.manual_seed(0)
    trainer.initialize()
    trainer.dataloader_train, _ = trainer.get_dataloaders()
    for each in trainer.dataloader_train.data_loader.transforms.transforms:
        getattr(each, "transform", each).benchmark = False
    return trainer, len(labels)


def average(terms):
    """Return the weighted mean in the server's order of operations, as training amplifies a last bit to 1e-6."""
    largest = max(count for count, _ in terms)
    total = sum(count / largest for count, _ in terms)
    (_, first), *others = terms
    mean = first
    for count, other in others:
        mean = mean - count / largest / total * (first - other)
    return mean


def train_by_hand(directory, plans, dataset, rounds, iterations):
    """Return the weights of FedAvg over three of nnU-Net's trainers, which keep their optimizers."""
    sites = {site: build_trainer(directory, site, plans, dataset, rounds) for site in SITES}
    model = {name: tensor.clone() for name, tensor in sites["site-1"][0].network.state_dict().items()}
    for number in range(rounds):
        updates = []
        for site, (trainer, count) in sites.items():
            trainer.network.load_state_dict(model)
            trainer.current_epoch = number
            trainer.on_train_epoch_start()
            for iteration in range(iterations):
                for seed in (random.seed, np.random.seed, torch.manual_seed):
                    seed(zlib.crc32(f"0 {site} {number} {iteration}".encode()))
                trainer.train_step(next(trainer.dataloader_train))
            updates.append((count, trainer.network.state_dict()))
        model = {name: average([(count, own[name].double()) for count, own in updates]).float() for name in model}
    return model


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_the_weights_are_those_of_a_hand_written_fedavg_also_after_a_kill_in_each_step(project, tmp_path):
    generate(tmp_path / "scans")
    options = "--set workflow.rounds=3 --set trainer.env.ITERATIONS=3 --set privacy.secureAggregation=None"
    shell(f"fedjob run job.yaml {options}", project)
    shell("fedjob export runs/mine-series-01/mine-01 ./model --convert export.py", project)

    job = project / "job.yaml"
    (project / "last.yaml").write_text(job.read_text().rpartition("---")[2])
    shell("cp -r runs/mine-series-01/mine-plan-01 runs/", project)
    shell(f"fedjob run last.yaml {options} --set trainer.env.WORKERS=2 --per-task", project)

    (tmp_path / "kills").mkdir()
    shutil.copy(Path(__file__).with_name("killed_step.py"), project)
    job.write_text(job.read_text().replace("[python, ", f"[python, killed_step.py, {tmp_path / 'kills'}, "))
    shell(f"fedjob run job.yaml {options}", project)
    assert len(list((tmp_path / "kills").iterdir())) == 4
    runs = ("mine-series-01/mine-01", "mine-01", "mine-series-02/mine-01")
    calm, per_task, killed = ((project / "runs" / run / "model.safetensors").read_bytes() for run in runs)
    assert calm == per_task == killed

    plans, dataset = (
        json.loads((project / "model" / MODEL / f"{name}.json").read_text()) for name in ("plans", "dataset")
    )
    expected = train_by_hand(tmp_path, plans, dataset, rounds=3, iterations=3)
    exported = torch.load(project / "model" / MODEL / "fold_0/checkpoint_final.pth")["network_weights"]
    torch.testing.assert_close(exported, expected, rtol=0, atol=0)
