"""The script of every site: a 3D U-Net that trains on patches, and is scored on whole volumes."""

import os
import zlib

import data
import torch
from monai.data import DataLoader, Dataset
from monai.inferers import sliding_window_inference
from monai.losses import DiceCELoss
from monai.networks.nets import UNet
from monai.transforms import Compose, RandCropByPosNegLabeld, SpatialPadd
from monai.utils import set_determinism

import fedjob

LR = float(os.environ.get("LR", "0.01"))  # fedjob run job.yaml --set trainer.env.LR=0.001
EPOCHS = int(os.environ.get("EPOCHS", "1"))  # in each round
DEVICE = torch.accelerator.current_accelerator() if torch.accelerator.is_available() else "cpu"
PATCH = (24, 24, 24)  # multiples of 4. Real anatomy needs larger patches, a wider network and many more rounds.
CLASSES = len(data.LABELS)


def new_model():
    return UNet(3, data.CHANNELS, CLASSES, channels=(8, 16, 32), strides=(2, 2), num_res_units=1)


def train(model, optimizer, cases):
    """Train for one round, and return the mean loss."""
    model.train()
    keys = ("image", "label")
    patches = Compose([SpatialPadd(keys, PATCH), RandCropByPosNegLabeld(keys, "label", PATCH, num_samples=2)])
    criterion, losses = DiceCELoss(to_onehot_y=True, softmax=True), []
    for _ in range(EPOCHS):
        for batch in DataLoader(Dataset(cases, patches), shuffle=True):
            optimizer.zero_grad()
            loss = criterion(model(batch["image"].as_tensor().to(DEVICE)), batch["label"].as_tensor().to(DEVICE))
            loss.backward()
            optimizer.step()
            losses.append(loss.item())
    return sum(losses) / len(losses)


@torch.no_grad()
def evaluate(model, cases):
    """Return the Dice scores [cases, classes] without the background, on each scan's own grid.

    A class that a case lacks scores 0 if the model finds it there, and otherwise NaN, which no mean counts.
    """
    model.eval()
    scores = []
    for case in cases:
        # Only the patches go to the device: a whole volume may not fit.
        logits = sliding_window_inference(case["image"][None], PATCH, 8, model, sw_device=DEVICE)
        found, truth = data.restore(logits[0].cpu(), case), case["truth"].as_tensor()
        scores.append([compute_dice(found == at, truth == at) for at in range(1, CLASSES)])
    return torch.tensor(scores)


def compute_dice(found, truth):
    return float(2 * (found & truth).sum() / (found.sum() + truth.sum()))


def main():
    train_cases, test_cases = data.load()
    torch.manual_seed(fedjob.get_seed())  # workflow.seed of the job
    model = new_model().to(DEVICE)
    fedjob.init(model.state_dict())  # join the job, and offer the initial model
    meta = {"num_examples": len(train_cases)}  # the weight of the update
    has_trained = False

    while fedjob.is_running():
        received = fedjob.receive(into=model)
        if fedjob.is_submit_model():  # a cross-site evaluation asks for this site's own model
            if has_trained or received.total_rounds == 0:
                fedjob.send(fedjob.FLModel(params=model.state_dict()))
            else:
                fedjob.skip("this process has not trained")
            continue

        scores = evaluate(model, test_cases)  # of the global model, before local training
        # The server averages each class over all sites' cases that have a score for it, and `dice` over the classes.
        fedjob.add_case_scores("dice", scores, classes=data.LABELS[1:] if CLASSES > 2 else None)
        if fedjob.is_evaluate():  # the final model
            fedjob.send(fedjob.FLModel(metrics={}))
            continue

        # A seed for each site and round, so that a restarted script sends the same update.
        seed = zlib.crc32(f"{fedjob.get_seed()} {fedjob.get_site_name()} {received.current_round}".encode())
        set_determinism(seed)
        optimizer = torch.optim.Adam(model.parameters(), lr=LR)
        received.correction.attach(model, optimizer)  # for FedProx and the like; else it does nothing
        fedjob.log("train_loss", train(model, optimizer, train_cases), step=received.current_round)
        fedjob.send(fedjob.FLModel(params=model.state_dict(), meta=meta))
        has_trained = True


if __name__ == "__main__":
    main()
