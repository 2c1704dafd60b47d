"""The engine that a site's settings name."""

from __future__ import annotations

from pathlib import Path

from ..config import Config
from .apptainer import Apptainer
from .engine import Engine
from .oci import Docker, Podman


def name_images_folder(config: Config) -> Path:
    """Return the folder of Apptainer's images."""
    return config.folder / "images"


def choose_engine(config: Config) -> Engine:
    """Return the engine for containers on this machine. With Slurm, that is Apptainer."""
    if config.file.engine == "Podman":
        return Podman()
    if config.file.engine == "Docker":
        return Docker()
    return Apptainer(name_images_folder(config))
