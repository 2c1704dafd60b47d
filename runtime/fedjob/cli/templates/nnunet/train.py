"""The script of every site: one epoch of nnU-Net's trainer in each round, and Dice through nnU-Net's predictor."""

import os
import random
import tempfile
import zlib

import data
import generate
import numpy as np
import preprocess
import scans
import torch
from batchgeneratorsv2.transforms.noise.gaussian_blur import GaussianBlurTransform
from nnunetv2.inference.predict_from_raw_data import nnUNetPredictor
from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer
from plan import CONFIGURATION, Plan

import fedjob

ITERATIONS = int(os.environ.get("ITERATIONS", "250"))  # in each round
VALIDATE_EVERY = int(os.environ.get("VALIDATE_EVERY", "50"))  # rounds; the final model is always scored
DEVICE = torch.device("cuda" if torch.cuda.is_available() else "cpu")
WORKERS = int(os.environ.get("WORKERS", min(12, torch.get_num_threads()) if DEVICE.type == "cuda" else 0))
FULL_TRAINING = 1000 * 250  # iterations, in nnU-Net


class Training:
    """nnU-Net's trainer on a site's training cases. results: a directory for its log."""

    def __init__(self, plan, cases, rounds, results):
        preprocess.preprocess(plan, cases, WORKERS)
        os.environ.update(nnUNet_preprocessed=str(preprocess.DIRECTORY), nnUNet_results=results)
        os.environ.update(nnUNet_n_proc_DA="0")  # its workers deliver batches in any order, so `train` has its own
        os.environ.setdefault("nnUNet_compile", "false")  # the default image has no compiler

        self.trainer = nnUNetTrainer(
            plan.plans | {"continue_training": False}, CONFIGURATION, "all", plan.dataset, DEVICE
        )
        self.trainer.num_epochs = rounds
        self.trainer.initialize()
        self.network = getattr(self.trainer.network, "_orig_mod", self.trainer.network)
        self.batches, _ = self.trainer.get_dataloaders()
        for each in self.batches.data_loader.transforms.transforms:
            if isinstance(blur := getattr(each, "transform", None), GaussianBlurTransform):
                blur.benchmark = False  # it would choose its algorithm by timing, and round differently

    def train(self, received):
        """Train the network for one epoch, and return the mean loss."""
        trainer = self.trainer
        trainer.optimizer.state.clear()  # the momentum must be that of the last accepted round
        if received.keep:
            trainer.optimizer.load_state_dict(received.keep["optimizer"])
        if received.keep and received.keep["scaler"] and trainer.grad_scaler:
            trainer.grad_scaler.load_state_dict(received.keep["scaler"])
        received.correction.attach(self.network, trainer.optimizer)  # for FedProx and the like; else it does nothing

        trainer.network.train()
        trainer.lr_scheduler.step(received.current_round)
        start = f"{fedjob.get_seed()} {fedjob.get_site_name()} {received.current_round}"
        seeds = [zlib.crc32(f"{start} {iteration}".encode()) for iteration in range(ITERATIONS)]
        batches = preprocess.map_in_workers(self.draw_batch, seeds, WORKERS)
        return float(np.mean([trainer.train_step(batch)["loss"] for batch in batches]))

    def draw_batch(self, seed):
        """Return an augmented batch. With a seed for each, a restarted script sends the same update."""
        random.seed(seed)
        np.random.seed(seed)
        torch.manual_seed(seed)
        return next(self.batches)

    def get_state(self):
        """Return what stays at the site between rounds."""
        scaler = self.trainer.grad_scaler
        return {"optimizer": self.trainer.optimizer.state_dict(), "scaler": scaler and scaler.state_dict()}


def evaluate(plan, network, cases):
    """Return the Dice scores [cases, classes] of whole scans. NaN, as in nnU-Net: neither label nor prediction has it."""
    predictor = nnUNetPredictor(device=DEVICE, allow_tqdm=False)
    settings = plan.manager, plan.configuration, [network.state_dict()], plan.dataset
    predictor.manual_initialization(network, *settings, "nnUNetTrainer", plan.mirror_axes)
    reader = plan.manager.image_reader_writer_class()
    scores = np.full((len(cases), len(data.CLASSES)), np.nan)
    for row, case in enumerate(cases):
        truth = data.read(case).classes.transpose()  # nnU-Net reverses the axes
        found = predictor.predict_single_npy_array(*reader.read_images(case.images))
        for column, label in enumerate(data.LABELS[1:]):
            is_true, is_found = truth == label, found == label
            if voxels := is_true.sum() + is_found.sum():
                scores[row, column] = 2 * (is_true & is_found).sum() / voxels
    return scores


def warn_of_trial(client, cases, rounds):
    is_generated = (cases[0].label.parents[1] / generate.MARKER).exists()
    if not is_generated and rounds * ITERATIONS < FULL_TRAINING / 10:
        what = f"the job trains for {rounds * ITERATIONS:,} iterations, and nnU-Net for {FULL_TRAINING:,}"
        client.warn("ShortTraining", f"{what}; for a real model, set rounds to 1000 and ITERATIONS to 250")


def main(results):
    train_cases, test_cases = scans.split(data.find_cases())
    plan = Plan(os.environ["FEDJOB_INPUTS"])
    torch.manual_seed(fedjob.get_seed())  # workflow.seed of the job
    network = plan.build_network()
    client = fedjob.init(plan.get_weights(network))  # join the job, and offer the initial model
    training = None

    while fedjob.is_running():
        received = fedjob.receive()
        if fedjob.is_submit_model():  # a cross-site evaluation asks for this site's own model
            if training or received.total_rounds == 0:
                own = training.network if training else network
                fedjob.send(fedjob.FLModel(params=plan.get_weights(own)))
            else:
                fedjob.skip("this process has not trained")
            continue

        plan.load_weights(network, received.params)
        if fedjob.is_evaluate() or received.current_round % VALIDATE_EVERY == 0:  # before local training
            fedjob.add_case_scores("dice", evaluate(plan, network, test_cases), classes=data.CLASSES)
        if fedjob.is_evaluate():  # the final model
            preprocess.remove()  # these copies of the scans would outlast the job
            fedjob.send(fedjob.FLModel(metrics={}))
            continue

        warn_of_trial(client, train_cases, received.total_rounds)
        if not (training and preprocess.DIRECTORY.exists()):
            training = Training(plan, train_cases, received.total_rounds, results)
        plan.load_weights(training.network, received.params)
        fedjob.log("train_loss", training.train(received), step=received.current_round)
        params = plan.get_weights(training.network)
        fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": len(train_cases)}, keep=training.get_state()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(scratch)
