"""Small synthetic scans of four unlike sites, with the classes and modalities of data.py.

python generate.py scans            writes scans/site-1 to scans/site-4
python generate.py scans --dicom    writes the images as DICOM series, which the template monai reads
"""

import argparse
import zlib
from pathlib import Path
from typing import NamedTuple

import nibabel as nib
import numpy as np

MARKER = "generated.txt"  # tells these scans from real ones


class Site(NamedTuple):
    patients: int
    spacing: tuple[float, float, float]  # in mm, along RAS
    orientation: str
    contrast: float  # of the organ, in Hounsfield units
    gain: float  # of MR images
    has_lesions: bool = True


SITES = {
    "site-1": Site(14, (3.0, 3.0, 3.0), "RAS", 100, 1),
    "site-2": Site(16, (2.5, 2.5, 4.0), "LPS", 115, 30),
    "site-3": Site(12, (3.5, 3.5, 3.0), "LAS", 90, 4, has_lesions=False),
    "site-4": Site(12, (3.0, 3.0, 2.5), "PIR", 105, 0.5),
}


def write_site(directory, labels, modalities, *, dicom=False):
    """Write the scans of the site that the directory is named after. They are the same every time."""
    seed = zlib.crc32(directory.name.encode())
    site = SITES.get(directory.name) or list(SITES.values())[seed % len(SITES)]
    rng = np.random.default_rng(seed)
    for kind in ("imagesTr", "labelsTr"):
        (directory / kind).mkdir(parents=True, exist_ok=True)
    (directory / MARKER).write_text("generate.py has written these scans.\n", encoding="utf-8")

    for number in range(site.patients):
        name = f"case_{number:02}"
        classes, hounsfield = draw_patient(site, len(labels) - 1, rng)
        to_nifti(np.array(labels, np.int16)[classes], site).to_filename(directory / "labelsTr" / f"{name}.nii.gz")
        for channel, modality in enumerate(modalities):
            tissue = hounsfield if modality == "CT" else np.maximum(hounsfield + 40, 0)
            noisy = tissue + rng.normal(0, 10, tissue.shape)
            image = to_nifti((noisy if modality == "CT" else np.abs(noisy) * site.gain).round().astype(np.int16), site)
            path = directory / "imagesTr" / f"{name}_{channel:04}"
            if dicom:
                write_series(path, image, modality, patient=f"{directory.name}-{number}")
            else:
                image.to_filename(f"{path}.nii.gz")


def draw_patient(site, count, rng):
    """Return the classes and Hounsfield units of a body with an organ, in which further classes are lesions."""
    extent = rng.uniform(48, 56, 3)
    axes = [np.arange(0, side, step) - side / 2 for side, step in zip(extent, site.spacing, strict=True)]
    points = np.stack(np.meshgrid(*axes, indexing="ij"), axis=-1)
    hounsfield = np.where(np.linalg.norm(points[..., :2], axis=-1) < 25, 0.0, -1000.0)
    classes = np.zeros(hounsfield.shape, np.uint8)

    centre = rng.uniform(-3, 3, 3)
    classes[np.linalg.norm(points - centre, axis=-1) < rng.uniform(16, 20)] = 1
    for lesion in range(2, count + 1 if site.has_lesions else 0):
        classes[np.linalg.norm(points - centre - rng.uniform(-6, 6, 3), axis=-1) < rng.uniform(6, 9)] = lesion
    hounsfield[classes > 0] = rng.normal(site.contrast, 10) + 150.0 * (classes[classes > 0] - 1)
    return classes, hounsfield


def to_nifti(voxels, site):
    turn = nib.orientations.ornt_transform(*map(nib.orientations.axcodes2ornt, ("RAS", site.orientation)))
    return nib.Nifti1Image(voxels, np.diag([*site.spacing, 1])).as_reoriented(turn)


def write_series(directory, image, modality, patient):
    """Write a NIfTI image of whole numbers as a DICOM file for each slice."""
    from pydicom import Dataset, uid

    affine = np.diag([-1, -1, 1, 1]) @ image.affine  # DICOM's positions are in LPS
    spacing = nib.affines.voxel_sizes(affine)
    series = uid.generate_uid()
    directory.mkdir(exist_ok=True)
    for number in range(image.shape[2]):
        file = Dataset()
        file.SOPClassUID = uid.CTImageStorage if modality == "CT" else uid.MRImageStorage
        file.SeriesInstanceUID = series
        file.PatientID = patient
        file.Modality = modality
        file.InstanceNumber = number + 1
        file.ImagePositionPatient = (affine @ [0, 0, number, 1])[:3].round(4).tolist()
        file.ImageOrientationPatient = (affine[:3, :2] / spacing[:2]).T.ravel().round(8).tolist()
        file.PixelSpacing = spacing[1::-1].round(6).tolist()  # between rows, then between columns
        file.RescaleSlope = 1
        file.RescaleIntercept = -1024
        file.set_pixel_data(image.get_fdata()[:, :, number].T.astype(np.int16) + 1024, "MONOCHROME2", 16)
        file.save_as(directory / f"{number:03}.dcm", enforce_file_format=True)


def main():
    import data

    parser = argparse.ArgumentParser(description="Write synthetic scans of four sites.")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--dicom", action="store_true", help="write the images as DICOM series")
    arguments = parser.parse_args()
    if arguments.directory.exists():
        parser.error(f"{arguments.directory} exists; choose a new directory")
    for name, site in SITES.items():
        write_site(arguments.directory / name, data.LABELS, data.MODALITIES, dicom=arguments.dicom)
        print(f"{arguments.directory / name}: {site.patients} patients")


if __name__ == "__main__":
    main()
