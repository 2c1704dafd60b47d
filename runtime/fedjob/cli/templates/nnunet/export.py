"""The files that nnU-Net's predictor reads: `fedjob export RUN ./model --convert export.py`."""

import json
import sys
from pathlib import Path

import torch
from plan import CONFIGURATION, DATASET, Plan
from safetensors.torch import load_file


def main(export):
    plan = Plan(export / "inputs")
    network = plan.build_network()
    plan.load_weights(network, load_file(export / "model.safetensors"))

    directory = export / DATASET / f"nnUNetTrainer__{plan.manager.plans_name}__{CONFIGURATION}"
    (directory / "fold_0").mkdir(parents=True)
    (directory / "plans.json").write_text(json.dumps(plan.plans, indent=2), encoding="utf-8")
    (directory / "dataset.json").write_text(json.dumps(plan.dataset, indent=2), encoding="utf-8")
    checkpoint = {
        "network_weights": network.state_dict(),
        "trainer_name": "nnUNetTrainer",
        "init_args": {"configuration": CONFIGURATION},
        "inference_allowed_mirroring_axes": plan.mirror_axes,
    }
    torch.save(checkpoint, directory / "fold_0" / "checkpoint_final.pth")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
