"""The built-in templates. Their files are package data, in the folder `templates` of fedjob."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).parents[1] / "templates"


@dataclass(frozen=True)
class Template:
    """A built-in template. All have the files of the folder `common`. family: a further folder whose files it has."""

    summary: str
    family: str = ""


TEMPLATES = {
    "pytorch": Template("a classifier with a plain PyTorch training loop", family="shared"),
    "lightning": Template("a classifier with a Lightning Trainer", family="shared"),
    "huggingface": Template("a small instruction model, fine-tuned with TRL and LoRA"),
    "monai": Template("3D segmentation of NIfTI or DICOM scans with a U-Net of MONAI", family="imaging"),
    "nnunet": Template("3D segmentation with nnU-Net, planned for the scans of all sites", family="imaging"),
    "keras": Template("a classifier with Keras 3", family="shared"),
    "jax": Template("a classifier with JAX, Flax NNX and Optax", family="shared"),
    "sklearn": Template("logistic regression with scikit-learn", family="shared"),
    "statistics": Template("means, variances and histograms of the sites' tables, without a model"),
    "custom-workflow": Template("your own algorithm at the server, with NumPy at the sites", family="shared"),
}
