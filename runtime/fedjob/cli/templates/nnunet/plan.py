"""The plan that nnU-Net's planner makes for the cases of all sites. Each site and export.py derive it alike.

The planner reads only medians and percentiles of a fingerprint, so it gets a stand-in that has the pooled ones.
"""

import contextlib
import hashlib
import io
import json
import math
import os
import tempfile
from itertools import chain
from pathlib import Path

import data
import numpy as np
import torch
from nnunetv2.experiment_planning.experiment_planners.default_experiment_planner import ExperimentPlanner
from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer
from nnunetv2.utilities.plans_handling.plans_handler import PlansManager

DATASET = "Dataset001_Federated"
CONFIGURATION = "3d_fullres"  # or 2d
GPU_MEMORY_GB = 8  # that the smallest GPU has for training
CHECKSUM = "plan_checksum"  # a tensor that travels with the weights

AROUND_MEDIAN = (0.49999, 0.50001)  # among the quantiles in job.yaml


class Plan:
    """plans, dataset: the contents of nnU-Net's plans.json and dataset.json. inputs: the job's directory of inputs."""

    def __init__(self, inputs):
        pooled = json.loads(Path(inputs, "fingerprint", "statistics.json").read_bytes())
        if not pooled["cases"]["overall"]:
            raise ValueError("all sites together have fewer cases than minCount, too few for a plan")
        self.dataset = {
            "channel_names": {str(channel): modality for channel, modality in enumerate(data.MODALITIES)},
            "labels": dict(zip(["background", *data.CLASSES], data.LABELS, strict=True)),
            "numTraining": pooled["cases"]["overall"]["count"],
            "file_ending": ".nii.gz",
            "overwrite_image_reader_writer": "NibabelIOWithReorient",  # so that the sites' orientations agree
        }
        self.plans = make_plans(pooled, self.dataset)
        self.manager = PlansManager(self.plans)
        self.configuration = self.manager.get_configuration(CONFIGURATION)
        self.mirror_axes = tuple(range(len(self.configuration.patch_size)))  # those of nnUNetTrainer

        digest = hashlib.sha256(json.dumps([self.plans, self.dataset, CONFIGURATION], sort_keys=True).encode())
        self.checksum = torch.tensor(list(digest.digest()[:8]))

    def build_network(self):
        """Return the network as the predictor has it. In training it has further outputs, but the same weights."""
        sizes = len(data.MODALITIES), len(data.LABELS)
        return nnUNetTrainer.build_network_architecture(self.manager, self.configuration, *sizes, False)

    def get_weights(self, network):
        """Return what the sites exchange. The network's state dict would have most tensors under several names."""
        tensors = chain(network.named_parameters(), network.named_buffers())
        return {name: tensor.detach() for name, tensor in tensors} | {CHECKSUM: self.checksum.clone()}

    def load_weights(self, network, params):
        """Copy exchanged weights into a network, or raise ValueError if they are for another plan."""
        if CHECKSUM not in params or params[CHECKSUM].tolist() != self.checksum.tolist():
            causes = "the same fingerprint, data.py, plan.py and version of nnunetv2"
            raise ValueError(f"the model was made for another plan than the one derived here; use {causes}")
        for name, tensor in self.get_weights(network).items():
            tensor.copy_(params[name])


def make_plans(pooled, dataset):
    spacing, shape = (read_axes(pooled, name, 0.5) for name in ("spacing", "shape"))
    fine_spacing = [read_fine_spacing(pooled, axis) for axis in range(3)]
    fingerprint = {
        "spacings": 2 * [fine_spacing] + 9 * [spacing],  # with this 10th percentile and median
        "shapes_after_crop": [shape],
        "median_relative_size_after_cropping": read_quantile(pooled, "cropped", 0.5),
        "foreground_intensity_properties_per_channel": read_intensities(pooled),
    }
    with open_planner(fingerprint, dataset) as planner:
        target = planner.determine_fullres_target_spacing()

        # Resampling keeps the order of the cases' extents, so the two in the middle give the median shape.
        extents = np.transpose([read_middle(pooled, f"extent_{axis}", dataset["numTraining"]) for axis in range(3)])
        middle_shapes = (extents / target).round(8) / spacing * target
        planner.dataset_fingerprint |= {"spacings": 2 * [spacing], "shapes_after_crop": middle_shapes}
        planner.overwrite_target_spacing = target.tolist()
        plans = planner.plan_experiment()
    plans["original_median_shape_after_transp"] = [round(shape[axis]) for axis in plans["transpose_forward"]]
    return json.loads(json.dumps(plans))


@contextlib.contextmanager
def open_planner(fingerprint, dataset):
    with tempfile.TemporaryDirectory() as scratch, contextlib.redirect_stdout(io.StringIO()):
        raw, preprocessed = Path(scratch, "raw", DATASET), Path(scratch, "preprocessed", DATASET)
        raw.mkdir(parents=True)
        preprocessed.mkdir(parents=True)
        os.environ.update(
            nnUNet_raw=str(raw.parent), nnUNet_preprocessed=str(preprocessed.parent), nnUNet_n_proc_DA="1"
        )
        files = {"case": {"images": ["case_0000.nii.gz"], "label": "case.nii.gz"}}  # which it never opens
        (raw / "dataset.json").write_text(json.dumps(dataset | {"dataset": files}), encoding="utf-8")
        (preprocessed / "dataset_fingerprint.json").write_text(json.dumps(fingerprint), encoding="utf-8")
        yield ExperimentPlanner(DATASET, GPU_MEMORY_GB)


def read_intensities(pooled):
    """Return the figures by which nnU-Net normalizes each channel. It needs some only for CT."""
    found = {str(channel): {} for channel in range(len(data.MODALITIES))}
    channels = [channel for channel, modality in enumerate(data.MODALITIES) if modality == "CT"]
    for number, channel in enumerate(channels):
        name = f"ct_{number}"
        if name not in pooled:
            raise ValueError(f"the fingerprint lacks a CT channel; add the feature {name} to the plan step of job.yaml")
        if not (moments := pooled[name]["overall"]):
            raise ValueError("the sites' labels have no foreground, or its intensity is constant; check the labels")
        found[str(channel)] = {
            "mean": moments["mean"],
            "std": math.sqrt(moments["variance"] * (1 - 1 / moments["count"])),
            "median": read_quantile(pooled, name, 0.5),
            "percentile_00_5": read_quantile(pooled, name, 0.005),
            "percentile_99_5": read_quantile(pooled, name, 0.995),
        }
    return found


def read_fine_spacing(pooled, axis):
    """Return the 10th percentile, which is the target for thick slices, or the next one that the threshold allows."""
    quantiles = pooled[f"spacing_{axis}"]["histogram"]["quantiles"]
    return quantiles["0.1"] or quantiles["0.25"] or quantiles["0.5"]


def read_middle(pooled, name, count):
    """Return the two middle values of a column, which are one if their count is odd."""
    median = read_quantile(pooled, name, 0.5)
    if count % 2:
        return median, median
    # Quantiles close to the median lie on the line between the two.
    below, above = (read_quantile(pooled, name, level) for level in AROUND_MEDIAN)
    distance = (above - below) / ((AROUND_MEDIAN[1] - AROUND_MEDIAN[0]) * (count - 1))
    return median - distance / 2, median + distance / 2


def read_axes(pooled, name, level):
    return [read_quantile(pooled, f"{name}_{axis}", level) for axis in range(3)]


def read_quantile(pooled, name, level):
    value = pooled[name]["histogram"]["quantiles"][str(level)]
    if value is None:
        raise ValueError(f"the sites have too few cases for a quantile of {name}; add cases, or lower minCount")
    return value
