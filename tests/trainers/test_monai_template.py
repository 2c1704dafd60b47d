"""The template monai reads NIfTI files as people have them, or names the file that it cannot use."""

from __future__ import annotations

import importlib.util
import json

import nibabel as nib
import numpy as np
import pytest

from fedjob import FLModel, api, testing
from fedjob.cli.new.catalog import FOLDER
from fedjob.cli.new.create import create
from harness.templates import COMMON, assert_learned, run


@pytest.fixture
def data(monkeypatch, tmp_path):
    """The template's data.py, pointed at a folder with two cases."""
    monkeypatch.syspath_prepend(COMMON)
    spec = importlib.util.spec_from_file_location("monai_data", FOLDER / "monai" / "data.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path))
    save(tmp_path, "a.nii.gz")
    save(tmp_path, "b.nii.gz")
    return module


def volume(spacing=(2, 2, 2), axes="RAS", value=1, corner=8, extent=48) -> nib.Nifti1Image:
    """Return a box of 16 x 24 x 8 mm, off the centre of a cube."""
    x, y, z = np.meshgrid(*(np.arange(0, extent, step) - corner for step in spacing), indexing="ij")
    box = (x >= 0) & (x < 16) & (y >= 0) & (y < 24) & (z >= 0) & (z < 8)
    file = nib.Nifti1Image(box.astype(np.float32) * value, np.diag([*spacing, 1.0]))
    return file.as_reoriented(nib.orientations.ornt_transform(*map(nib.orientations.axcodes2ornt, ("RAS", axes))))


def save(folder, name, image=None, label=None):
    for kind, file in (("imagesTr", image), ("labelsTr", label)):
        (folder / kind).mkdir(exist_ok=True, parents=True)
        (file or volume()).to_filename(folder / kind / name)


def test_spacing_orientation_units_and_names_change_nothing(data, tmp_path):
    save(tmp_path, "fine.nii", volume((1, 0.5, 2), "LPS", 900), volume((1, 0.5, 2), "LPS"))
    save(tmp_path, "turned.nii.gz", volume(axes="SLA"), volume(axes="PIR"))
    in_metres = nib.Nifti1Image(volume().get_fdata()[..., None], np.diag([0.002] * 3 + [1]))
    in_metres.header.set_xyzt_units("meter")
    save(tmp_path, "metres.nii", in_metres)
    (tmp_path / "imagesTr" / "a.nii.gz").rename(tmp_path / "imagesTr" / "a_0000.nii.gz")
    (tmp_path / "imagesTr" / "._b.nii.gz").write_bytes(b"\0\5\26\7")
    (tmp_path / "imagesTr" / "b.json").write_text("{}")
    train, test = data.load()
    assert (len(train + test), bool(train), bool(test)) == (5, True, True)
    expected = volume().get_fdata()
    for case in train + test:
        assert np.array_equal(case["label"][0, :24, :24, :24], expected)
        assert np.array_equal(case["image"][0, :24, :24, :24] > 1, expected)


def test_simulated_sites_divide_a_folder(data, tmp_path):
    found = []

    def note_cases(model):
        found.extend(image.name[0] for image, _ in data.pairs(tmp_path))
        return FLModel(params={"w": model.params["w"] + 1})

    for name in "cde":
        save(tmp_path, f"{name}.nii")
    testing.run(api.FedAvg(rounds=1), {"w": np.zeros(1)}, {"north": note_cases, "south": note_cases})
    assert sorted(found) == list("abcde")


def test_labels_become_positions(data, tmp_path):
    data.LABELS = [0, 1, 255]
    save(tmp_path, "b.nii.gz", label=volume(value=255))
    assert sorted(case["label"].max().item() for cases in data.load() for case in cases) == [1, 2]


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"label": volume(value=255)}, r"labelsTr/c.nii has values other than \[0, 1\]; set LABELS"),
        ({"label": volume(value=0.5)}, "labelsTr/c.nii has values other than"),
        ({"label": volume(extent=40)}, "labelsTr/c.nii differs from its image"),
        ({"label": nib.Nifti1Image(volume().get_fdata(), np.diag([-2, -2, 2, 1]))}, "labelsTr/c.nii differs"),
        ({"image": volume(value=np.nan)}, "imagesTr/c.nii has NaN"),
        ({"image": nib.Nifti1Image(np.ones((24, 24, 24, 4)), np.eye(4))}, "imagesTr/c.nii has the shape"),
        (dict.fromkeys(("image", "label"), volume((2000,) * 3, extent=48000)), "imagesTr/c.nii would have 24000 x"),
    ],
)
def test_a_wrong_volume_is_named(data, tmp_path, files, message):
    save(tmp_path, "c.nii", **files)
    with pytest.raises(ValueError, match=message):
        data.load()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda top: (top / "labelsTr/b.nii.gz").unlink(), "imagesTr/b.nii.gz has no label"),
        (lambda top: (top / "imagesTr/b.nii.gz").unlink(), "labelsTr/b.nii.gz has no image"),
        (lambda top: (top / "imagesTr/b.nii.gz").write_bytes(b"\x1f\x8b"), "b.nii.gz is not a readable"),
        (lambda top: save(top, "b.nii"), "b.nii.gz and b.nii are the same case"),
        (lambda top: (top / "labelsTr").rename(top / "masks"), "no folder labelsTr or labels"),
        (lambda top: [save(top, f"{name}.nii.gz", label=volume(value=0)) for name in "ab"], "are background"),
    ],
)
def test_a_wrong_folder_is_explained(data, tmp_path, change, message):
    change(tmp_path)
    with pytest.raises(ValueError, match=message):
        data.load()


@pytest.mark.rotate(1)
@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("sites", [1, 3])
def test_it_learns(tmp_path, sites):
    assert_learned(run("monai", tmp_path, "--sites", str(sites)), sites, "dice")


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_it_learns_two_organs_from_files_of_which_each_site_has_one(tmp_path):
    create(str(tmp_path / "mine"), "monai")
    file = tmp_path / "mine" / "data.py"
    file.write_text(file.read_text().replace("LABELS = [0, 1] ", "LABELS = [0, 1, 4] "))
    options = ["--set", "workflow.rounds=15"]
    for site, label, shade in (("site-1", 1, 100), ("site-2", 4, -100), ("site-3", 4, -300)):
        for case in range(6):
            grid = {"spacing": (1, 2, 1 + case % 2), "axes": "LPS", "corner": 2 * case, "extent": 36 + 6 * case}
            save(tmp_path / site, f"{case}.nii.gz", volume(value=shade, **grid), volume(value=label, **grid))
        options += ["--set", f"sites.{site}.data={site}", "--data", f"{site}={tmp_path / site}"]
    last = json.loads((run("monai", tmp_path, *options) / "history.jsonl").read_text().splitlines()[-1])
    assert min(last["metrics"][name] for name in ("dice", "dice_1", "dice_4")) > 0.7
