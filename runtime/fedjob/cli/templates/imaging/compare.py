"""The script that compares the sites' scans: Table 1, with a row for each patient. No row leaves the site.

It reads and checks every case. The job names the columns, and says how far the sites' means may differ.
"""

import data
import nibabel as nib
import numpy as np

import fedjob

AIR = -1024  # in Hounsfield units; scanners pad with lower values
DIRECTIONS = ("right", "anterior", "superior")
OF_FIRST_CLASS = ("first class, intensity", "first class, diameter (mm)")
OF_LAST_CLASS = "last class, diameter (mm)"
OF_TWO_CLASSES = ("last class, relative size", *(f"last class, offset {direction}" for direction in DIRECTIONS))
OF_CLASSES = (*OF_FIRST_CLASS, OF_LAST_CLASS, *OF_TWO_CLASSES)


def describe(case):
    """Return the columns of a case. One that needs a class which the case lacks is left out."""
    scan = data.read(case)
    check(case, scan)
    spacing = nib.affines.voxel_sizes(scan.affine)
    channels = select_channels(scan.image)
    row = {
        "is labelled": scan.classes.any(),
        "modality": data.MODALITIES[0] if data.MODALITIES[0] in ("CT", "MR") else "other",
        "orientation": scan.orientation if scan.orientation in ("RAS", "LAS", "LPS") else "other",
        "finest spacing (mm)": round(spacing.min(), 4),
        "coarsest spacing (mm)": round(spacing.max(), 4),
        "voxels (thousands)": scan.classes.size / 1000,
        "dark voxels, intensity": max(map(measure_dark_voxels, channels)),
    }

    first, last = scan.classes == 1, scan.classes == len(data.LABELS) - 1
    if first.any():
        intensity = channels[0][first].mean(dtype=np.float64)
        row.update(zip(OF_FIRST_CLASS, (intensity, measure_diameter(first, spacing)), strict=True))
    if len(data.LABELS) > 2 and last.any():
        row[OF_LAST_CLASS] = measure_diameter(last, spacing)
    if len(data.LABELS) > 2 and first.any() and last.any():
        row.update(zip(OF_TWO_CLASSES, relate(first, last, spacing), strict=True))
    return row


def check(case, scan):
    """Raise ValueError for the mistakes that show without another site."""
    faces = [np.take(scan.classes, end, axis) for axis in range(3) for end in (0, -1)]
    if np.mean([(face > 0).mean() for face in faces]) > 0.75:
        fix = f"give the background the value {data.LABELS[0]}"
        raise ValueError(f"{case.label} has hardly any background at its borders, as if it were inverted; {fix}")
    for channel, modality in zip(scan.image, data.MODALITIES, strict=True):
        if modality != "CT" and np.mean(np.abs(channel + 1000) < 50) > 0.05:
            raise ValueError(f"{case.name} has air at -1000 as CT does, expected {modality}; see MODALITIES in data.py")


def select_channels(image):
    """Return the CT channels in Hounsfield units, or else the first channel as z-scores, as the network gets it."""
    if "CT" in data.MODALITIES:
        return [np.maximum(each, AIR) for each, kind in zip(image, data.MODALITIES, strict=True) if kind == "CT"]
    return [(image[0] - image[0].mean()) / (image[0].std() or 1)]


def measure_dark_voxels(channel):
    """Return the mean in the lowest quarter of the range: in CT, that of air and lungs, whatever else is in view."""
    low, high = np.percentile(channel, [1, 99])
    return channel[channel <= low + (high - low) / 4].mean(dtype=np.float64)


def measure_diameter(mask, spacing):
    """Return the diameter of a ball with the mask's volume."""
    return np.cbrt(6 / np.pi * mask.sum() * spacing.prod())


def relate(first, last, spacing):
    """Return how much larger the last class is, and where it lies. All four are within ±1, and a swap negates them."""
    diameters = [measure_diameter(mask, spacing) for mask in (first, last)]
    points = [np.argwhere(mask) for mask in (first, last)]
    diagonal = np.linalg.norm((np.ptp(np.concatenate(points), axis=0) + 1) * spacing)
    offset = (points[1].mean(axis=0) - points[0].mean(axis=0)) * spacing
    return (diameters[1] - diameters[0]) / sum(diameters), *(offset / diagonal)


def main():
    fedjob.init()
    described = [(case.patient, describe(case)) for case in data.find_cases()]
    if not any(row["is labelled"] for _, row in described):
        raise ValueError("all labels of this site are background; check them")

    # The thresholds count rows, so each patient has one: that of the last case.
    rows = list(dict(described).values())
    columns = {name: [row.get(name) for row in rows] for name in (*rows[0], *OF_CLASSES)}

    # A mean needs minCount values besides the most frequent one. A class that is rarer here is not compared.
    min_count = fedjob.get_config()["workflow"]["options"]["minCount"]
    for name in OF_CLASSES:
        values, counts = np.unique([row[name] for row in rows if name in row], return_counts=True)
        if len(values) > 1 and counts.sum() - counts.max() < min_count:
            columns[name] = []
    fedjob.send_statistics(columns)


if __name__ == "__main__":
    main()
