"""The template monai reads NIfTI files and DICOM series as people have them, or names the file that it cannot use."""

from __future__ import annotations

import importlib
import json
import runpy
import shutil
from pathlib import Path

import nibabel as nib
import numpy as np
import pydicom
import pytest
import SimpleITK
import torch

from fedjob import FLModel, api, testing
from fedjob.cli.new.create import create
from harness.templates import assert_learned, run
from trainers.imaging_project import open_project, read_commands, shell


@pytest.fixture
def data(monkeypatch, tmp_path):
    """The template's data.py, pointed at a folder with two cases."""
    with open_project("monai", tmp_path), monkeypatch.context() as patch:
        patch.setenv("FEDJOB_DATA", str(tmp_path))
        save(tmp_path, "a.nii.gz")
        save(tmp_path, "b.nii.gz")
        yield importlib.import_module("data")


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


def test_a_patient_stays_at_one_simulated_site_and_on_one_side_of_the_split(data, tmp_path):
    parts = []

    def note_cases(model):
        parts.extend([case.name for case in part] for part in data.scans.split(data.find_cases()))
        return FLModel(params={"w": model.params["w"] + 1})

    names = [f"patient{patient:03}_frame{frame:02}" for patient in range(12) for frame in (1, 12)]
    for name in names:
        save(tmp_path, f"{name}.nii")
    testing.run(api.FedAvg(rounds=1), {"w": np.zeros(1)}, {"north": note_cases, "south": note_cases})
    assert sorted(name for part in parts for name in part) == ["a", "b", *names]
    assert list(map(bool, parts)) == [True] * 4
    assert sum(len({name[:10] for name in part}) for part in parts) == 14


def test_files_for_each_modality_equal_one_file_with_all(data, tmp_path):
    data.CHANNELS, data.MODALITIES = 2, ["MR", "CT"]
    channels = volume(value=7), volume(value=500, corner=16)
    for number, (channel, axes) in enumerate(zip(channels, ("LPS", "SLA"), strict=True)):
        turn = nib.orientations.axcodes2ornt(axes)
        channel.as_reoriented(turn).to_filename(tmp_path / f"imagesTr/a_{number:04}.nii.gz")
    (tmp_path / "imagesTr/a.nii.gz").unlink()
    nib.concat_images(channels).to_filename(tmp_path / "imagesTr/b.nii.gz")
    [one], [other] = data.load()
    assert torch.equal(one["image"], other["image"])
    assert np.array_equal(one["image"][1], channels[1].get_fdata() / 1000)

    (tmp_path / "imagesTr/a_0000.nii.gz").unlink()
    with pytest.raises(ValueError, match="has the channels a_0001, expected a_0000, a_0001"):
        data.load()


def save_series(folder, name, axes="LPS", patient="p", tilt=0.0):
    """Write a CT case whose image is a DICOM series, and return the series' directory and its voxels in RAS."""
    voxels = np.random.default_rng(0).integers(-1000, 1000, (8, 9, 6)).astype(np.int16)
    rotation = nib.eulerangles.euler2mat(z=tilt, x=tilt)
    affine = nib.affines.from_matvec(rotation * (1.5, 2, 3), (-10, 20, 300))
    image = nib.Nifti1Image(voxels, affine).as_reoriented(nib.orientations.axcodes2ornt(axes))
    importlib.import_module("generate").write_series(folder / "imagesTr" / name, image, "CT", patient)
    nib.Nifti1Image((voxels > 0).astype(np.uint8), affine).to_filename(folder / "labelsTr" / f"{name}.nii.gz")
    return folder / "imagesTr" / name, voxels


def change_tags(path, **tags):
    file = pydicom.dcmread(path)
    file.update(tags)
    file.save_as(path)


def read_last(data):
    data.MODALITIES = ["CT"]
    return data.read(data.find_cases()[-1])


@pytest.mark.parametrize(("axes", "tilt"), [("LPS", 0), ("RAI", 0.2), ("PIR", 0.1), ("LIP", 0)])
def test_a_series_is_read_in_hounsfield_units_whatever_its_names_and_numbers(data, tmp_path, axes, tilt):
    series, voxels = save_series(tmp_path, "ct [1]", axes, tilt=tilt)
    by_itk = SimpleITK.ReadImage(SimpleITK.ImageSeriesReader.GetGDCMSeriesFileNames(str(series)))
    SimpleITK.WriteImage(by_itk > 0, tmp_path / "labelsTr/ct [1].nii.gz")  # a label as 3D Slicer would save it

    (series / "study").mkdir()
    for number, path in enumerate(sorted(series.glob("*.dcm"))):
        file = pydicom.dcmread(path)
        file.set_pixel_data(file.pixel_array * 2 + number * 2, "MONOCHROME2", 16)
        file.update({"RescaleSlope": 0.5, "RescaleIntercept": -1024 - number, "InstanceNumber": number * 5 % 7})
        file.save_as(series / "study" / f"IM{number * 7 % 11}")
        path.unlink()
    (series / "Thumbs.db").write_bytes(b"x")
    scan = read_last(data)
    assert np.array_equal(scan.image[0], voxels)
    assert np.array_equal(scan.classes, voxels > 0)
    assert nib.affines.voxel_sizes(scan.affine) == pytest.approx((1.5, 2, 3), abs=1e-4)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda series: (series / "002.dcm").unlink(), "slices that are 3 to 6 mm apart"),
        (lambda series: (series / "005.dcm").unlink(), "labelsTr/ct.nii.gz differs from ct"),
        (lambda series: shutil.copy(series / "002.dcm", series / "copy"), "slices that are 0 to 3 mm apart"),
        (lambda series: change_tags(series / "002.dcm", SeriesInstanceUID="1.2.3"), "has 2 series"),
        (lambda series: change_tags(series / "002.dcm", PixelSpacing=[1, 1]), "differ in PixelSpacing"),
        (lambda series: change_tags(series / "002.dcm", ImagePositionPatient=None), "position and spacing for each"),
        (lambda series: [change_tags(each, Modality="MR") for each in series.iterdir()], "modality MR, expected CT"),
        (lambda series: change_tags(series / "002.dcm", PixelData=b"\0\0"), "ct is not a readable volume"),
        (lambda series: [each.unlink() for each in series.iterdir()], "has no DICOM files"),
    ],
)
def test_a_wrong_series_is_explained(data, tmp_path, change, message):
    series, _ = save_series(tmp_path, "ct")
    change(series)
    with pytest.raises(ValueError, match=message):
        read_last(data)


def test_the_patient_of_a_series_is_its_patient_id_if_it_has_one(data, tmp_path):
    for name, patient in (("c", "anna"), ("d", "anna"), ("patient7_a", "")):
        save_series(tmp_path, name, patient=patient)
    cases = data.find_cases()
    assert [case.patient for case in cases] == ["a", "b", "anna", "anna", "patient7"]
    with pytest.raises(ValueError, match="all cases belong to the patient anna"):
        data.scans.split(cases[2:4])


def test_labels_become_positions(data, tmp_path):
    data.LABELS = [0, 1, 255]
    save(tmp_path, "b.nii.gz", label=volume(value=255))
    assert sorted(case["label"].max().item() for cases in data.load() for case in cases) == [1, 2]


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"label": volume(value=255)}, r"labelsTr/c.nii has values other than \[0, 1\]; correct the file"),
        ({"label": volume(value=0.5)}, "labelsTr/c.nii has values other than"),
        ({"label": volume(extent=40)}, "labelsTr/c.nii differs from c.nii"),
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
        (lambda top: (top / "labelsTr").rename(top / "masks"), "no directory labelsTr or labels"),
        (lambda top: [save(top, f"{name}.nii.gz", label=volume(value=0)) for name in "ab"], "are background"),
    ],
)
def test_a_wrong_folder_is_explained(data, tmp_path, change, message):
    change(tmp_path)
    with pytest.raises(ValueError, match=message):
        data.load()


def test_training_alone_rejects_labels_that_were_never_drawn(data, tmp_path):
    data.LABELS = [0, 1, 2]
    save(tmp_path, "c.nii", label=volume(value=0))
    with pytest.raises(ValueError, match="such as that of c, are all background"):
        data.load()


def test_dice_is_that_of_the_scans_grid_and_counts_false_findings(data, tmp_path):
    script = runpy.run_path(Path(data.__file__).with_name("train.py"))
    fine = {"spacing": (1, 0.5, 2), "axes": "LPS"}
    save(tmp_path, "organ.nii", volume(value=900, **fine), volume(**fine))
    save(tmp_path, "spot.nii", volume(value=900, **fine), volume(value=0, **fine))
    cases = {case.name: data.prepare(case) for case in data.find_cases()}

    class Threshold(torch.nn.Module):
        def forward(self, image):
            return torch.cat([-image, image], dim=1) - torch.tensor([0, 2]).view(1, 2, 1, 1, 1)

    organ, spot = script["evaluate"](Threshold(), [cases["organ"], cases["spot"]]).ravel().tolist()
    assert cases["organ"]["truth"].shape == volume(**fine).shape
    assert 0.8 < organ < 1  # on the model's coarser grid, the threshold would score 1
    assert spot == 0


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
    # A few voxels of the other organ score 0, so each site's own organ shows what the model has learned.
    own_organs = {"site-1": "dice_1", "site-2": "dice_4", "site-3": "dice_4"}
    assert min(last["sites"][site]["metrics"][name] for site, name in own_organs.items()) > 0.7


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_the_study_of_the_guide_learns_from_dicom_series(tmp_path):
    assert "warning" not in shell("".join(read_commands("Use MONAI and DICOM")), tmp_path).lower()
    assert_learned(tmp_path / "spleen/runs/spleen-series-01/spleen-01", 3, "dice")
