"""The classes and modalities of the study, and the NIfTI files of one site. See scans.py for their layout."""

import nibabel as nib
import numpy as np
import scans

# These define the model, so they are the same at all sites, whichever classes a site has.
CLASSES = ["organ", "lesion"]  # with the voxel values 1, 2 and so on; 0 is the background
MODALITIES = ["CT"]  # of each channel. CT must be in Hounsfield units; any other, such as MR, is z-scored per scan

LABELS = list(range(1 + len(CLASSES)))


def find_cases():
    cases = scans.find_cases(LABELS, MODALITIES)
    for case in cases:
        if len(case.images) != len(MODALITIES):
            raise ValueError(f"{case.images[0]} is one file, expected one for each channel, from {case.name}_0000")
    return cases


def read(case):
    """Return a case as a `scans.Scan`, or raise ValueError. nnU-Net's own reader checks far less."""
    return scans.read(case, read_volume, LABELS, MODALITIES)


def read_volume(path, modality):
    """Return the voxels of a file, and their affine. modality: None for a label."""
    try:
        file = nib.load(path)
        voxels = file.get_fdata(dtype=np.float32)
    except Exception as e:  # a damaged file raises one of many
        raise ValueError(f"{path} is not a readable NIfTI volume: {e}") from e
    if voxels.ndim != 3:
        raise ValueError(f"{path} has the shape {voxels.shape}, expected 3 axes")
    if modality is None and (voxels % 1).any():
        raise ValueError(f"{path} has fractions, which nnU-Net would truncate; save it as whole numbers")
    # nnU-Net takes the header's spacing for millimetres, and ignores the affine's.
    is_in_mm = file.header.get_xyzt_units()[0] in ("mm", "unknown")
    if not is_in_mm or not np.allclose(file.header.get_zooms(), nib.affines.voxel_sizes(file.affine), rtol=0.01):
        raise ValueError(f"{path} has a spacing that is not in mm, or not that of its affine; correct its header")
    return voxels, file.affine
