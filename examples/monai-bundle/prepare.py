"""Write synthetic volumes for three hospitals: python prepare.py DIRECTORY. The hospital `west` sees no lesions."""

import sys
from pathlib import Path

import nibabel as nib
import numpy as np

SIZE = 24
TRAINING_CASES = {"north": 11, "south": 9, "west": 7}  # the bundle validates on the last three of them
TEST_CASES = 2
ORGAN, LESION = 1, 2
INTENSITIES = np.array([0.0, 1.0, -1.0])  # of each label


def draw_ball(rng, radius):
    centre = rng.uniform(radius, SIZE - radius, (3, 1, 1, 1))
    return np.linalg.norm(np.indices((SIZE,) * 3) - centre, axis=0) < radius


def draw_case(rng, has_lesion):
    """Return an image and its label."""
    label = np.zeros((SIZE,) * 3, np.uint8)
    label[draw_ball(rng, radius=7)] = ORGAN
    if has_lesion:
        label[draw_ball(rng, radius=5)] = LESION
    image = INTENSITIES[label] + rng.normal(scale=0.3, size=label.shape)
    return image.astype(np.float32), label


def write_site(directory, rng, training_cases, has_lesions):
    for split, count in (("Tr", training_cases), ("Ts", TEST_CASES)):
        for number in range(count):
            for kind, voxels in zip(("images", "labels"), draw_case(rng, has_lesions), strict=True):
                path = directory / f"{kind}{split}" / f"case_{number:02d}.nii.gz"
                path.parent.mkdir(parents=True, exist_ok=True)
                nib.Nifti1Image(voxels, np.eye(4)).to_filename(path)


def main(directory):
    rng = np.random.default_rng(0)
    for site, training_cases in TRAINING_CASES.items():
        write_site(directory / site, rng, training_cases, has_lesions=site != "west")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
