"""The script that compares the sites' scans: Table 1, with a row for each patient. No row leaves the site.

It reads and checks every case. The job names the columns, and says how far the sites' means may differ.
"""

import data
import nibabel as nib
import numpy as np
import scans

import fedjob

AIR = -1024  # in Hounsfield units; scanners pad with lower values
DIRECTIONS = ("right", "anterior", "superior")
DARK_VOXELS = "dark voxels, intensity"
OF_FIRST_CLASS = ("first class, intensity", "first class, diameter (mm)")
OF_LAST_CLASS = ("last class, diameter (mm)", "last class, share of foreground")
OF_TWO_CLASSES = ("last class, relative size", *(f"last class, offset {direction}" for direction in DIRECTIONS))
OF_CONTRASTS = ("last class, contrast", "last channel, contrast")
OF_CLASSES = (*OF_FIRST_CLASS, *OF_LAST_CLASS, *OF_TWO_CLASSES, *OF_CONTRASTS)


def describe(case):
    """Return the columns of a case. One that needs a class which the case lacks is left out."""
    scan = data.read(case)
    check(case, scan)
    spacing = nib.affines.voxel_sizes(scan.affine)
    channels = select_channels(scan.image)
    row = {
        "is labelled": scan.classes.any(),
        "lacks offset": "CT" in data.MODALITIES and any(map(lacks_offset, channels)),
        "modality": data.MODALITIES[0] if data.MODALITIES[0] in ("CT", "MR") else "other",
        "orientation": scan.orientation if scan.orientation in ("RAS", "LAS", "LPS") else "other",
        "finest spacing (mm)": round(spacing.min(), 4),
        "coarsest spacing (mm)": round(spacing.max(), 4),
        "voxels (thousands)": scan.classes.size / 1000,
        DARK_VOXELS: max(map(measure_dark_voxels, channels)),
    }

    first, last = scan.classes == 1, scan.classes == len(data.LABELS) - 1
    if first.any():
        intensity = channels[0][first].mean(dtype=np.float64)
        row.update(zip(OF_FIRST_CLASS, (intensity, measure_diameter(first, spacing)), strict=True))
    if len(data.LABELS) > 2 and last.any():
        share = last.sum() / np.count_nonzero(scan.classes)
        row.update(zip(OF_LAST_CLASS, (measure_diameter(last, spacing), share), strict=True))
    if len(data.LABELS) > 2 and first.any() and last.any():
        row.update(zip(OF_TWO_CLASSES, relate(first, last, spacing), strict=True))
        row[OF_CONTRASTS[0]] = measure_contrast(scan.image[0], first, scan.image[0], last)
    if len(scan.image) > 1 and first.any():
        row[OF_CONTRASTS[1]] = measure_contrast(scan.image[0], first, scan.image[-1], first)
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


def lacks_offset(channel):
    """Return whether a CT has its soft tissue near 1024 and not near 0, and neither fat nor air below that."""
    return np.mean(np.abs(channel - 1024) < 100) > 0.05 and np.mean((channel > AIR) & (channel < -50)) < 0.001


def measure_contrast(one_channel, one_mask, other_channel, other_mask):
    """Return how much brighter the other region is, in z-scores. It is within ±1, and a swap negates it."""
    one, other = (
        (channel[mask].mean() - channel.mean()) / (channel.std() or 1)
        for channel, mask in ((one_channel, one_mask), (other_channel, other_mask))
    )
    return float((other - one) / (1 + abs(one) + abs(other)))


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


def check_site(described):
    """Raise ValueError for the mistakes that a mean over the site's cases would hide. described: the row of each case."""
    scans.check_drawn({case.name: row["is labelled"] for case, row in described.items()}, data.LABELS)
    shifted = [case.name for case, row in described.items() if row["lacks offset"]]
    if 0 < len(shifted) < len(described):
        raise ValueError(f"{shifted[0]} is not in Hounsfield units, unlike other cases; add its offset of -1024")


def select_comparable(column, min_count):
    """Return a column without the values that would make the site withhold its mean, which a bound needs."""
    values = np.array(column, float)
    if not (count := np.isfinite(values).sum()):
        return column
    squares = (values - np.nanmean(values)) ** 2
    if np.nanmax(squares) > (0.98 - 1 / count) * np.nansum(squares):  # one scan would determine the variance
        values[np.nanargmax(squares)] = np.nan

    # A mean needs minCount values besides the most frequent one. A class that is rarer here is not compared: with
    # fewer than minCount values, the site suppresses the column.
    present = np.flatnonzero(np.isfinite(values))
    distinct, counts = np.unique(values[present], return_counts=True)
    if len(distinct) > 1 and counts.sum() - counts.max() < min_count:
        values[present[min_count - 1 :]] = np.nan
    return values


def main():
    fedjob.init()
    described = {case: describe(case) for case in data.find_cases()}
    check_site(described)

    # The thresholds count rows, so each patient has one: that of the last case.
    rows = list({case.patient: row for case, row in described.items()}.values())
    columns = {name: [row.get(name) for row in rows] for name in (*rows[0], *OF_CLASSES)}
    min_count = fedjob.get_config()["workflow"]["options"]["minCount"]
    for name in (DARK_VOXELS, *OF_CLASSES):
        columns[name] = select_comparable(columns[name], min_count)
    fedjob.send_statistics(columns)


if __name__ == "__main__":
    main()
