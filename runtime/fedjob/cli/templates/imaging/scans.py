"""The scans of one site: which files make up a case, whose patient it is, and whether it is fit for use.

The directory is laid out as for nnU-Net or in the Medical Segmentation Decathlon:

    imagesTr/case_01.nii.gz         or images/, or .nii
    imagesTr/case_02_0000.nii.gz    a file for each channel, numbered from 0000
    imagesTr/case_02_0001.nii.gz
    labelsTr/case_01.nii.gz         or labels/
    labelsTr/case_02.nii.gz

Simulated sites divide the patients of a directory that they share, unless it has a subdirectory for each site.
"""

import os
import re
from itertools import compress
from pathlib import Path
from typing import NamedTuple

import generate
import nibabel as nib
import numpy as np
import site_data

import fedjob

# The first of these that matches the start of a case's name gives its patient. Otherwise each case is a patient.
PATIENT_PATTERNS = (
    r"(sub-[a-z0-9]+)_",  # sub-01_ses-02
    r"((?:patient|subject)[-_]?\d+)[-_]",  # patient001_frame01
    r"(BraTS-\w+-\d{5})-\d{3}",  # BraTS-GLI-00002-001
    r"(.*?\d.*?)[-_](?:(?:frame|phase|scan|ses|session|time|timepoint|tp|visit)[-_]?\d|(?:ED|ES|pre|post)$)",
)
MOST_EMPTY = 0.25  # share of a site's labels without any of several classes; more were probably never drawn


class Case(NamedTuple):
    name: str
    images: tuple[Path, ...]  # one with all channels, or one for each
    label: Path
    patient: str


class Scan(NamedTuple):
    image: np.ndarray  # float32 [channels, x, y, z], oriented to RAS
    classes: np.ndarray  # uint8 [x, y, z], positions in LABELS
    affine: np.ndarray  # from these axes to mm
    orientation: str  # of the file, such as LPS


def find_cases(labels, modalities, read_patient=None):
    """Return this site's cases. read_patient: gives the patient of a directory, if these can be images."""
    directory = site_data.find() or _generate(labels, modalities)
    site = fedjob.get_site_name() if fedjob.get_data_sites() else None
    if site and (directory / site).is_dir():
        return _pair_files(directory / site, len(modalities), read_patient)
    cases = _pair_files(directory, len(modalities), read_patient)
    return [cases[row] for row in site_data.select_rows(len(cases), ids=[case.patient for case in cases])]


def split(cases):
    """Return the cases for training, and those for testing. No patient is in both; see `hold_out`."""
    patients = [case.patient for case in cases]
    if len(set(patients)) == 1 < len(cases) and not fedjob.is_evaluate_only():
        fix = "give each patient an own PatientID, or change PATIENT_PATTERNS in scans.py"
        raise ValueError(f"all cases belong to the patient {patients[0]}, so none can be held out; {fix}")
    test = site_data.hold_out(patients)
    print(f"{len(cases)} cases of {len(set(patients))} patients, of which {test.sum()} cases are for testing")
    return list(compress(cases, ~test)), list(compress(cases, test))


def check_drawn(is_labelled, labels):
    """Raise ValueError if a site's labels were probably never drawn. is_labelled: by case, whether it has any class."""
    empty = [name for name, has_class in is_labelled.items() if not has_class]
    if len(empty) == len(is_labelled):
        raise ValueError("all labels of this site are background; check them")
    if len(labels) > 2 and len(empty) > MOST_EMPTY * len(is_labelled):
        fix = (
            "draw them or remove those cases; if these patients have none of the classes, raise MOST_EMPTY in scans.py"
        )
        raise ValueError(f"many labels of this site, such as that of {empty[0]}, are all background; {fix}")


def find_patient(name):
    """Return the patient in the name of a case."""
    matches = (re.match(pattern, name, re.IGNORECASE) for pattern in PATIENT_PATTERNS)
    return next((match[1] for match in matches if match), name)


def _generate(labels, modalities):
    site = fedjob.get_site_name()
    directory = Path(os.environ.get("FEDJOB_OUTPUT", "."), "generated")
    generate.write_site(directory / site, labels, modalities)
    return directory


def _pair_files(directory, channels, read_patient):
    images = _list_volumes(directory, "images", has_series=True)
    labels = _list_volumes(directory, "labels", has_series=False)
    numbered = {}  # the names of each case's channels
    for name in sorted(images):
        if match := re.fullmatch(r"(.*)_\d{4}", name):
            numbered.setdefault(match[1], []).append(name)
    cases = []
    for name, label in sorted(labels.items()):
        paths = (images.pop(name),) if name in images else _take_channels(images, numbered, label, name, channels)
        if not read_patient and any(path.is_dir() for path in paths):
            raise ValueError(f"{paths[0]} is a directory, expected NIfTI files; convert DICOM series, as with dcm2niix")
        stated = read_patient(paths[0]) if paths[0].is_dir() else ""
        cases.append(Case(name, paths, label, stated or find_patient(name)))
    if images:
        raise ValueError(f"{images[min(images)]} has no label of the same name; add it, or move this case away")
    if not cases:
        raise ValueError(f"{directory} has no cases; see the top of scans.py")
    return cases


def _list_volumes(directory, kind, *, has_series):
    """Return the paths of the images or labels, by name."""
    places = [place for place in (directory / f"{kind}Tr", directory / kind) if place.is_dir()]
    if not places:
        raise ValueError(f"{directory} has no directory {kind}Tr or {kind}; see the top of scans.py")
    found = {}
    for path in sorted(places[0].iterdir()):
        if path.name.startswith("."):  # such as the ._ files of macOS
            continue
        match = re.fullmatch(r"(.+)\.nii(\.gz)?", path.name, re.IGNORECASE)
        if not match and not (has_series and path.is_dir()):
            print(f"skipping {path}: not a .nii or .nii.gz file")
            continue
        name = match[1] if match else path.name
        if found.setdefault(name, path) != path:
            raise ValueError(f"{path} and {found[name].name} are the same case; keep one")
    return found


def _take_channels(images, numbered, label, name, channels):
    """Remove the numbered images of a case, and return them in order."""
    found = numbered.get(name, [])
    expected = [f"{name}_{channel:04}" for channel in range(channels)]
    if not found:
        raise ValueError(f"{label} has no image of the same name; add it, or move this file away")
    if found != expected:
        fix = "give every case one image for each channel that data.py states"
        raise ValueError(f"{label} has the channels {', '.join(found)}, expected {', '.join(expected)}; {fix}")
    return tuple(images.pop(each) for each in found)


def read(case, read_volume, labels, modalities):
    """Return a case as a Scan. read_volume: takes a path and its modality, and returns voxels and their affine in mm."""
    channels = len(modalities) // len(case.images)
    volumes = [
        _orient(path, read_volume(path, kind), channels) for path, kind in zip(case.images, modalities, strict=False)
    ]
    volumes.append(_orient(case.label, read_volume(case.label, None), 1))
    first, affine, orientation = volumes[0]
    for path, (voxels, own_affine, _) in zip((*case.images, case.label), volumes, strict=True):
        if voxels.shape[1:] != first.shape[1:] or not np.allclose(own_affine, affine, atol=0.01):
            raise ValueError(f"{path} differs from {case.images[0].name} in shape, spacing or position; resample it")
    *images, label = (voxels for voxels, _, _ in volumes)
    return Scan(np.concatenate(images), _find_classes(case.label, label[0], labels), affine, orientation)


def _orient(path, volume, channels):
    """Return voxels as [channels, x, y, z] in RAS orientation, their affine, and the orientation that they had."""
    voxels, affine = volume
    if voxels.ndim < 3 or np.prod(voxels.shape[3:]) != channels:
        raise ValueError(f"{path} has the shape {voxels.shape}, expected 3 axes and {channels} channel(s); see data.py")
    if not np.isfinite(voxels).all():
        raise ValueError(f"{path} has NaN or infinite voxels; replace them, as with numpy.nan_to_num")
    axes = nib.io_orientation(affine)
    turned = nib.apply_orientation(voxels.reshape(*voxels.shape[:3], channels), axes)
    turned_affine = affine @ nib.orientations.inv_ornt_aff(axes, voxels.shape[:3])
    return np.ascontiguousarray(np.moveaxis(turned, 3, 0)), turned_affine, "".join(nib.aff2axcodes(affine))


def _find_classes(path, label, labels):
    classes = np.zeros(label.shape, np.uint8)
    is_known = np.zeros(label.shape, bool)
    for position, value in enumerate(labels):
        is_value = np.abs(label - value) < 0.01  # a header's scaling leaves rounding errors
        classes[is_value] = position
        is_known |= is_value
    if not is_known.all():
        print(f"values in {path}: {np.unique(label)[:20].tolist()}")  # the log stays at the site
        raise ValueError(f"{path} has values other than {labels}; correct the file, or the classes in data.py")
    return classes
