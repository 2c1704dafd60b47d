"""Draw the first held-out images with the captions that one or more runs generated for them."""

import argparse
import json
from pathlib import Path

import matplotlib.pyplot as plt
import numpy as np

COUNT = 8


def main(folder, runs, site, target):
    with np.load(folder / "test.npz") as file:
        images = file["images"][:COUNT]
        expected = file["captions"][:COUNT]
    figure, axes = plt.subplots(1, COUNT, figsize=(10, 1.3 + 0.25 * len(runs)))
    figure.subplots_adjust(left=0.01, right=0.99, top=0.98, bottom=0.15 * len(runs))
    for axis, image in zip(axes, images, strict=True):
        axis.imshow(image.transpose(1, 2, 0))
        axis.axis("off")
    for line, run in enumerate(runs):
        captions = json.loads((run / "sites" / site / "fedjob-outputs/script/captions.json").read_bytes())
        for axis, caption, truth in zip(axes, captions, expected, strict=False):
            color = "black" if caption == truth else "firebrick"
            axis.text(14, 33 + 6 * line, caption, color=color, ha="center", parse_math=False)
    figure.savefig(target, dpi=90)
    print(f"wrote {target}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the directory with the encoded images")
    parser.add_argument("runs", type=Path, nargs="+", help="the directory of a run, for each line of captions")
    parser.add_argument("--site", default="site-a", help="the site whose captions are shown")
    parser.add_argument("--target", type=Path, default=Path("captions.png"), help="the picture to write")
    main(**vars(parser.parse_args()))
