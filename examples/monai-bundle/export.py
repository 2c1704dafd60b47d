"""Make an export a bundle: fedjob export RUN TARGET --convert export.py."""

import shutil
import sys
from pathlib import Path

import torch
from monai.networks.utils import copy_model_state
from safetensors import safe_open
from train import BUNDLE, read_bundle

import fedjob

PRETRAINED = BUNDLE / "models" / "model.pt"  # the source of frozen tensors, which sites do not send


def load_network(final):
    """Return the bundle's network with the final model. Raises ValueError if that lacks a trained tensor."""
    parser = read_bundle("inference").parser
    network = parser.get_parsed_content("network_def" if "network_def" in parser else "network").cpu()
    if PRETRAINED.exists():
        checkpoint = torch.load(PRETRAINED, map_location="cpu")
        copy_model_state(network, checkpoint.get("model", checkpoint))
    fedjob.load(network, final)  # it compares the frozen tensors with those that the sites had

    with safe_open(final, "pt") as file:
        absent = network.state_dict().keys() - set(file.keys())
    if statistics := sorted(name for name in absent if name.endswith(("running_mean", "running_var"))):
        raise ValueError(f"the final model lacks {statistics[0]}")
    return network


def copy_bundle(directory):
    """Copy the parts of the bundle that hold neither data nor weights."""
    for name in ("configs", "docs", "scripts"):
        if (BUNDLE / name).is_dir():
            shutil.copytree(BUNDLE / name, directory / name, ignore=shutil.ignore_patterns("__pycache__", ".*"))
    for path in BUNDLE.glob("LICENSE*"):
        shutil.copy(path, directory)


def main(directory):
    try:
        network = load_network(directory / "model.safetensors")
    except ValueError as e:
        sys.exit(
            f"cannot complete the network of {BUNDLE}: {e}\nA bundle needs every tensor: train without "
            f"spec.model.exchange.include, and keep the weights of frozen layers in {PRETRAINED}."
        )
    copy_bundle(directory)
    (directory / "models").mkdir()
    torch.save(network.state_dict(), directory / "models" / "model.pt")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
