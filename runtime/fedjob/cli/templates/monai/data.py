"""The volumes of one site, from NIfTI files or DICOM series. See scans.py for their layout.

In place of an image's file there can be a directory with one DICOM series. Labels are always NIfTI files.
"""

import dicom_series
import nibabel as nib
import numpy as np
import scans
import torch
from monai.data import MetaTensor, NibabelReader
from monai.transforms import LoadImage, NormalizeIntensity, ScaleIntensityRange, Spacing, SpatialResample

# These define the model, so they are the same at all sites, whichever classes a site has.
LABELS = [0, 1]  # the voxel value of each class, background first: [0, 255] for such masks, [0, 1, 2] for two organs
CHANNELS = 1  # each has a file, or they are the fourth axis of one
MODALITIES = ["MR"] * CHANNELS  # as DICOM names them. CT must be in Hounsfield units; any other is z-scored per scan
WINDOW = (-1000, 1000)  # of CT; a narrower one, such as (-175, 250), suits soft tissue
SPACING = (2.0, 2.0, 2.0)  # in mm; all volumes are resampled to it

MILLIMETRES = {1: 1000.0, 3: 0.001}  # in the units of NIfTI whose codes these are: metres and microns


def load():
    """Return the cases for training, and those for testing; see `scans.split`. They stay in memory.

    A case is {"image": float32 [CHANNELS, x, y, z], "label": uint8 [1, x, y, z]}, with positions in LABELS. "affine" is
    that of both, and "truth" is the label on the scan's own grid.
    """
    train, test = ([prepare(case) for case in part] for part in scans.split(find_cases()))
    if not any(case["label"].any() for case in train + test):
        raise ValueError(f"all labels of this site are background at {SPACING} mm; check them, and SPACING in data.py")
    scans.check_drawn({case["name"]: case["truth"].any() for case in train + test}, LABELS)
    for case in train:
        del case["truth"]  # only the scores need it
    return train, test


def find_cases():
    if len(MODALITIES) != CHANNELS:
        raise ValueError(f"MODALITIES in data.py is {MODALITIES}, expected one for each of {CHANNELS} channel(s)")
    return scans.find_cases(LABELS, MODALITIES, dicom_series.read_patient)


def prepare(case):
    """Return a case, oriented to RAS, resampled to SPACING and normalized."""
    scan = read(case)
    size = nib.affines.voxel_sizes(scan.affine) * scan.classes.shape / SPACING
    if size.min() < 2 or size.prod() > 2**28:
        shape = " x ".join(f"{side:.0f}" for side in size)
        raise ValueError(f"{case.images[0]} would have {shape} voxels; check its header, and SPACING in data.py")
    image = Spacing(SPACING, mode="bilinear", dtype=np.float32)(MetaTensor(scan.image, affine=scan.affine))
    label = Spacing(SPACING, mode="nearest", dtype=np.float32)(MetaTensor(scan.classes[None], affine=scan.affine))
    channels = [normalize(channel, modality) for channel, modality in zip(image, MODALITIES, strict=True)]
    truth = MetaTensor(scan.classes.astype(np.uint8), affine=scan.affine)
    label = label.as_tensor().to(torch.uint8)
    return {"image": torch.stack(channels), "label": label, "affine": image.affine, "truth": truth, "name": case.name}


def restore(logits, case):
    """Return the predicted classes on the scan's own grid. logits: [classes, x, y, z] on that of the case's image."""
    truth = case["truth"]
    resample = SpatialResample(mode="bilinear", dtype=np.float32)
    restored = resample(MetaTensor(logits, affine=case["affine"]), truth.affine, truth.shape)
    return restored.as_tensor().argmax(dim=0)


def normalize(channel, modality):
    transform = ScaleIntensityRange(*WINDOW, -1, 1, clip=True) if modality == "CT" else NormalizeIntensity()
    return transform(channel).as_tensor()


def read(case):
    """Return a case as a `scans.Scan`, or raise ValueError."""
    return scans.read(case, read_volume, LABELS, MODALITIES)


def read_volume(path, modality):
    """Return the voxels of a file or series, and their affine in mm. modality: None for a label."""
    reader = dicom_series.SeriesReader(path, modality) if path.is_dir() else NibabelReader()
    try:
        volume = LoadImage(reader, dtype=np.float32)(path)
    except Exception as e:  # a damaged file raises one of many
        raise ValueError(f"{path} is not a readable volume: {e}") from e
    millimetres = MILLIMETRES.get(int(volume.meta.get("xyzt_units", 0)) & 7, 1.0)  # higher bits are for time
    return volume.numpy(), np.diag([millimetres] * 3 + [1.0]) @ volume.affine.numpy()
