"""A directory with one DICOM series. MONAI's reader would stack whatever files it finds, so they are checked first."""

import numpy as np
import pydicom
from monai.data import PydicomReader

GEOMETRY = ("ImageOrientationPatient", "PixelSpacing", "Rows", "Columns")  # the same in all slices


class SeriesReader(PydicomReader):
    """Reads the slices of one directory in the order of their positions. Raises ValueError if they are no volume."""

    def __init__(self, directory, modality):
        super().__init__()
        slices = [file for file in map(pydicom.dcmread, list_files(directory)) if "PixelData" in file]
        check_series(directory, slices, modality)
        self.slices = sort_slices(directory, slices)
        for number, file in enumerate(self.slices):
            file.InstanceNumber = number  # by which MONAI sorts, although scanners may count in any order

    def read(self, *_, **__):
        self.has_series = True
        self.filenames = [[file.filename for file in self.slices]]
        return self.slices


def read_patient(directory):
    """Return the PatientID, which is empty in some anonymized files."""
    return str(pydicom.dcmread(list_files(directory)[0], stop_before_pixels=True).get("PatientID") or "")


def list_files(directory):
    """Return the DICOM files in and below a directory, whatever their names."""
    files = (path for path in sorted(directory.rglob("*")) if path.is_file() and path.name != "DICOMDIR")
    found = [path for path in files if pydicom.misc.is_dicom(path)]
    if not found:
        raise ValueError(f"{directory} has no DICOM files")
    return found


def check_series(directory, slices, modality):
    if (count := len({file.get("SeriesInstanceUID") for file in slices})) != 1:
        raise ValueError(f"{directory} has {count} series of images, expected 1; give each its own directory")
    if (found := slices[0].get("Modality")) != modality:
        raise ValueError(f"{directory} has the modality {found}, expected {modality}; see MODALITIES in data.py")
    has_geometry = all(file.get(tag) for file in slices for tag in ("ImagePositionPatient", *GEOMETRY))
    if len(slices) < 2 or not has_geometry:
        fix = "convert multi-frame files to NIfTI, as with dcm2niix"
        raise ValueError(f"{directory} does not have a file with position and spacing for each slice; {fix}")
    for tag in GEOMETRY:
        if not np.allclose([file.get(tag) for file in slices], slices[0].get(tag), atol=0.001):
            raise ValueError(f"{directory} has slices that differ in {tag}; remove localizers and the like")


def sort_slices(directory, slices):
    normal = np.cross(*np.reshape(slices[0].ImageOrientationPatient, (2, 3)))
    ordered = sorted(slices, key=lambda file: normal @ file.ImagePositionPatient)
    steps = np.diff([normal @ file.ImagePositionPatient for file in ordered])
    if np.ptp(steps) >= 0.1 * steps.max():  # positions are rounded
        what = f"slices that are {steps.min():.3g} to {steps.max():.3g} mm apart"
        raise ValueError(f"{directory} has {what}, expected one distance; add missing slices, or remove repeated ones")
    return ordered
