"""The script that pools the sites' fingerprints. Only masked sums leave the site; see plan.py for their use.

As in nnU-Net, the fingerprint covers the held-out cases too. The axes are nnU-Net's: superior, anterior, right.
"""

from collections import defaultdict

import data
import numpy as np
from nnunetv2.imageio.nibabel_reader_writer import NibabelIOWithReorient
from nnunetv2.preprocessing.cropping.cropping import crop_to_nonzero

import fedjob

# nnU-Net draws the same number of foreground voxels from every case, 10⁸ in all. Evenly spaced ranks need far fewer.
VOXELS = 4000


def measure(case):
    """Return the values that a case adds to each column."""
    data.read(case)
    reader = NibabelIOWithReorient()
    image, properties = reader.read_images(case.images)
    label, _ = reader.read_seg(case.label)
    cropped, label, _ = crop_to_nonzero(image, label)

    columns = {"cases": [1], "cropped": [cropped.size / image.size]}
    for axis, (spacing, size) in enumerate(zip(properties["spacing"], cropped.shape[1:], strict=True)):
        columns |= {f"spacing_{axis}": [spacing], f"shape_{axis}": [size], f"extent_{axis}": [spacing * size]}

    # nnU-Net reads the intensities of no other modality, so these stay at the site.
    channels = [channel for channel, modality in zip(cropped, data.MODALITIES, strict=True) if modality == "CT"]
    for number, channel in enumerate(channels):
        foreground = np.sort(channel[label[0] > 0])
        ranks = (2 * np.arange(VOXELS) + 1) * len(foreground) // (2 * VOXELS)
        columns[f"ct_{number}"] = foreground[ranks] if len(foreground) else []
    return columns


def main():
    fedjob.init()
    parts = defaultdict(list, ct_0=[[]])
    for case in data.find_cases():
        for name, values in measure(case).items():
            parts[name].append(values)
    fedjob.send_statistics({name: np.concatenate(values) for name, values in parts.items()})


if __name__ == "__main__":
    main()
