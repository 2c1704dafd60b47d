"""The first step of the imaging templates stops a study for a site's mistake, and for no real difference."""

from __future__ import annotations

import importlib
import shutil

import nibabel as nib
import numpy as np
import pytest

from fedjob import JobFailed
from fedjob.cli.new.catalog import FOLDER
from harness.statistics_jobs import read_table
from trainers.imaging_project import generate, open_project, rewrite, run_step


@pytest.fixture
def project(tmp_path):
    with open_project("nnunet", tmp_path) as found:
        generate(tmp_path / "scans")
        yield found


def compare(project):
    return run_step(project / "job.yaml", 0)


def test_both_templates_have_the_same_step():
    texts = [(FOLDER / name).read_text() for name in ("nnunet/job.yaml", "monai/study.yaml")]
    one, other = (text[text.index("apiVersion") : text.index("---")] for text in texts)
    assert one == other


def test_sites_may_differ_in_geometry_contrast_and_classes(project, tmp_path):
    scans = tmp_path / "scans"
    rewrite(scans / "site-1/imagesTr", lambda hu: np.where(hu > 50, hu + 300, hu))  # arterial phase
    rewrite(scans / "site-4/imagesTr", lambda hu: np.pad(hu, 4, constant_values=-3024))
    rewrite(scans / "site-4/labelsTr", lambda label: np.pad(label, 4))
    file = nib.load(path := scans / "site-2/imagesTr/case_05_0000.nii.gz")  # one scan has lung in place of air
    nib.Nifti1Image(np.maximum(file.get_fdata(), -800), file.affine).to_filename(path)
    rewrite(scans / "site-3", scale=(0.1, 0.1, 5))
    for path in sorted((scans / "site-2/labelsTr").iterdir())[10:]:  # leaves exactly minCount lesions
        file = nib.load(path)
        nib.Nifti1Image(np.minimum(file.dataobj, 1), file.affine).to_filename(path)
    for kind, ending in (("imagesTr", "_0000.nii.gz"), ("labelsTr", ".nii.gz")):
        shutil.copy(scans / "site-2" / kind / f"case_00{ending}", scans / "site-2" / kind / f"case_00_visit2{ending}")

    result = compare(project)
    numbers, text = read_table(result)
    assert not result.warnings
    assert text.loc["n"].tolist()[:5] == ["54", "14", "16", "12", "12"]
    assert text.loc["orientation = LPS, n (%)", "site-2"] == "16 (100.0)"
    assert numbers.loc["coarsest spacing (mm), mean (SD)", "site-3: mean"] == 15
    assert numbers.loc["first class, intensity, mean (SD)", "site-1: mean"] == pytest.approx(400, abs=10)


def swap_classes(label):
    return np.array([0, 2, 1])[label.astype(int)]


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("kind", "change", "column"),
    [
        ("imagesTr", lambda hu: hu + 1024, "dark voxels"),
        ("imagesTr", lambda hu: np.interp(hu, (-160, 240), (0, 255)), "dark voxels"),
        ("imagesTr", lambda hu: np.interp(hu, (-1024, 3071), (0, 1)), "dark voxels"),
        ("imagesTr", lambda hu: (hu - hu.mean()) / hu.std(), "dark voxels"),
        ("imagesTr", lambda hu: hu * 10, "first class, intensity"),
        ("labelsTr", swap_classes, "last class"),
    ],
)
def test_another_scale_or_order_of_classes_stops_the_study(project, tmp_path, kind, change, column):
    rewrite(tmp_path / "scans/site-2" / kind, change)
    with pytest.raises(JobFailed, match=f"SitesDiffer.*'{column}[^']*' differs at site-2 from"):
        compare(project)


def test_left_and_right_swapped_at_the_external_site_stop_the_study(project, tmp_path):
    rng = np.random.default_rng(0)
    for path in sorted((tmp_path / "scans").glob("*/labelsTr/*")):
        file = nib.as_closest_canonical(nib.load(path))
        label = np.zeros(file.shape, np.int16)
        for side, code in ((slice(2, 5), 1), (slice(-5, -2), 2)):
            label[side, 4:12, 3:11] = code * (rng.random((3, 8, 8)) < rng.uniform(0.4, 1))
        label = swap_classes(label) if "site-4" in path.parts else label
        nib.Nifti1Image(label.astype(np.int16), file.affine).to_filename(path)
    with pytest.raises(JobFailed, match="'last class, offset right' differs at site-4 from"):
        compare(project)


def test_an_organ_with_the_code_of_small_lesions_stops_the_study(project, tmp_path):
    rng = np.random.default_rng(0)
    rewrite(tmp_path / "scans/site-3/labelsTr", lambda label: label * 2)
    for site in ("site-1", "site-2", "site-4"):
        rewrite(
            tmp_path / "scans" / site / "labelsTr", lambda label: np.minimum(label, 1 + (rng.random(label.shape) < 0.1))
        )
    with pytest.raises(JobFailed, match=r"'last class, diameter \(mm\)' differs at site-3 from"):
        compare(project)


def test_an_organ_with_the_code_of_large_lesions_stops_the_study(project, tmp_path):
    rewrite(tmp_path / "scans/site-3/labelsTr", lambda label: label * 2)
    with pytest.raises(JobFailed, match="'last class, share of foreground' differs at site-3 from"):
        compare(project)


def test_a_site_without_any_foreground_stops_the_study(project, tmp_path):
    rewrite(tmp_path / "scans/site-3/labelsTr", lambda label: label * 0)
    with pytest.raises(ValueError, match="all labels of this site are background"):
        compare(project)


def test_labels_that_were_never_drawn_stop_the_study(project, tmp_path):
    for path in sorted((tmp_path / "scans/site-3/labelsTr").iterdir())[:6]:
        file = nib.load(path)
        nib.Nifti1Image(np.zeros(file.shape, np.uint8), file.affine).to_filename(path)
    with pytest.raises(ValueError, match="many labels of this site, such as that of case_00, are all background"):
        compare(project)


def test_one_ct_without_its_offset_stops_the_study(project, tmp_path):
    file = nib.load(path := tmp_path / "scans/site-1/imagesTr/case_03_0000.nii.gz")
    nib.Nifti1Image(file.get_fdata() + 1024, file.affine).to_filename(path)
    with pytest.raises(ValueError, match="case_03 is not in Hounsfield units"):
        compare(project)


def test_swapped_channels_of_mr_stop_the_study(project, tmp_path, monkeypatch):
    monkeypatch.setattr(importlib.import_module("data"), "MODALITIES", ["MR", "MR"])
    generate(tmp_path / "scans")
    for path in (tmp_path / "scans").glob("*/imagesTr/*"):
        if path.name.endswith("_0000.nii.gz") == ("site-2" in path.parts):  # the organ is dark in the other channel
            file = nib.load(path)
            nib.Nifti1Image(file.get_fdata().max() - file.get_fdata(), file.affine).to_filename(path)
    with pytest.raises(JobFailed, match="differs at site-2 from"):
        compare(project)


def test_a_spacing_in_centimetres_stops_the_study(project, tmp_path):
    rewrite(tmp_path / "scans/site-1", scale=(0.1, 0.1, 0.1))
    with pytest.raises(JobFailed, match=r"'first class, diameter \(mm\)' differs at site-1 from"):
        compare(project)


@pytest.mark.parametrize(
    ("change", "modality", "message"),
    [
        (lambda label: (label > 0) * 255, "CT", r"has values other than \[0, 1, 2\]"),
        (lambda label: label == 0, "CT", "as if it were inverted"),
        (lambda label: label * 0.999, "CT", "has fractions"),
        (lambda label: label, "MR", "has air at -1000 as CT does, expected MR"),
    ],
)
def test_a_site_finds_other_codes_and_modalities_itself(project, tmp_path, monkeypatch, change, modality, message):
    data, script = map(importlib.import_module, ("data", "compare"))
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path / "scans/site-1"))
    monkeypatch.setattr(data, "MODALITIES", [modality])
    rewrite(tmp_path / "scans/site-1/labelsTr", change)
    with pytest.raises(ValueError, match=message):
        script.describe(data.find_cases()[0])


def test_another_gain_of_mr_changes_no_figure(project, tmp_path, monkeypatch):
    monkeypatch.setattr(importlib.import_module("data"), "MODALITIES", ["MR", "MR"])
    generate(tmp_path / "scans")
    before, _ = read_table(compare(project))
    rewrite(tmp_path / "scans/site-2/imagesTr", lambda voxels: voxels * 1000)
    after, _ = read_table(compare(project))
    np.testing.assert_allclose(after, before, rtol=1e-3)


@pytest.mark.usefixtures("project")
def test_the_name_of_a_case_gives_its_patient():
    find_patient = importlib.import_module("scans").find_patient
    same = {
        "patient001": ["patient001_frame01", "patient001_frame12", "patient001"],
        "sub-01": ["sub-01_ses-02_T1w", "sub-01_ses-pre"],
        "BraTS-GLI-00002": ["BraTS-GLI-00002-000", "BraTS-GLI-00002-001"],
        "A0S9V9": ["A0S9V9_ED", "A0S9V9_ES"],
        "liver_12": ["liver_12_tp1", "liver_12_visit-2", "liver_12_post"],
    }
    assert {patient: set(map(find_patient, names)) for patient, names in same.items()} == {p: {p} for p in same}
    own = ["case_01", "case_02", "scan_01", "ct_scan_01", "BraTS20_Training_001", "BraTS2021_00002", "site1_003"]
    assert list(map(find_patient, own)) == own
