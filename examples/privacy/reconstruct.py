"""Run one round with the planted model, and draw in reconstruction.png what the server recovers from the uploads."""

import argparse
from pathlib import Path

import data
import numpy as np
import planted
from matplotlib.figure import Figure

import fedjob
from fedjob.tensors.tree import from_bytes

HERE = Path(__file__).parent
EPSILON, SHOWN, RECOVERED = 8, 10, 0.98  # recovered: least correlation with the original
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--out", type=Path, default=Path("runs"), help="folder for the runs and the picture")
args = parser.parse_args()


def run(job, part):
    """Run a job. Return a part of the first site's upload, and how the global model has changed."""
    uploads = args.out.resolve() / f"uploads-{job}"
    uploads.mkdir(parents=True, exist_ok=True)
    changes = {
        "workflow.rounds": 1,
        "model": {"initial": {"object": "planted:plant"}, "exchange": {"params": "Diff"}},
        "trainer.command": ["python", "planted.py", "--plain"],
        "trainer.env.UPLOADS": str(uploads),
    }
    if job == "dp":
        changes["trainer.command"] = ["python", "planted.py"]
        changes["privacy.differential"] = {"unit": "Record", "epsilon": EPSILON}
        changes["sites"] = [{"name": name, "examples": planted.IMAGES} for name in data.SITES]
    final = fedjob.run(HERE / f"job-{job}.yaml", set=changes, runs=args.out).model
    change = {name: np.asarray(final[name]) - tensor.numpy() for name, tensor in planted.plant().items()}
    upload = from_bytes((uploads / f"{data.SITES[0]}.{part}").read_bytes())
    return {s.name: upload.read(s, 0, s.count).reshape(s.shape) for s in upload.layout.specs}, change


def recover(update, originals):
    """Return the best candidate for each original, and its correlation. Only this choice needs the originals."""
    weight, bias = (np.asarray(update[f"first.{name}"], np.float64) for name in ("weight", "bias"))
    rows, scales = np.diff(weight, axis=0, append=0), np.diff(bias, append=0)
    usable = (scales != 0) & (rows.std(1) > 0)
    candidates = rows[usable] / scales[usable, None]
    correlations = np.corrcoef(originals, candidates)[: len(originals), len(originals) :]
    return candidates[correlations.argmax(1)], correlations.max(1)


sites = [data.load(name).tensors[0][: planted.IMAGES].flatten(1).numpy() for name in data.SITES]
plain, _ = run("plain", "params")
masked, secure_sum = run("masks", "masked")
noised, _ = run("dp", "params")
# A masked upload has all tensors in one row of integers, in the order of their names.
bias, weight, _ = np.split(masked["I32"], [planted.UNITS, planted.UNITS * 785])
views = {
    "plain update": (plain, sites[0]),
    "masked upload": ({"first.weight": weight.reshape(-1, 784), "first.bias": bias}, sites[0]),
    "secure sum": (secure_sum, np.concatenate(sites)),
    f"DP, ε = {EPSILON}": (noised, sites[0]),
}

shown = {"at the site": sites[0]}
for name, (update, originals) in views.items():
    found, correlations = recover(update, originals)
    count = f"{(correlations > RECOVERED).sum()} of {len(originals)}"
    print(f"recovered: {name}: {count}; median correlation {np.median(correlations):.2f}", flush=True)
    shown[f"{name}\n{count}"] = found

figure = Figure(figsize=(7.2, 3.2), layout="constrained")
for axes, (label, images) in zip(figure.subplots(len(shown)), shown.items(), strict=True):
    scaled = [(image - image.min()) / np.ptp(image) for image in images[:SHOWN]]
    axes.imshow(np.hstack([image.reshape(28, 28) for image in scaled]), cmap="gray_r", interpolation="nearest")
    axes.set(xticks=[], yticks=[])
    axes.set_ylabel(label, rotation=0, ha="right", va="center")
figure.savefig(args.out / "reconstruction.png", dpi=100, bbox_inches="tight")
