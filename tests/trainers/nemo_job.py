"""A small speech recognizer of NeMo learns to spell tones. Usage: RECORDINGS=N FOLDER=PATH nemo_job.py EPOCHS

Outside a job, it trains in one piece. After each `fit`, it saves its weights in FOLDER.
"""

import json
import os
import signal
import sys
from pathlib import Path

import lightning.pytorch as pl
import numpy as np
import soundfile
import torch
from nemo.collections.asr.models import EncDecCTCModel
from nemo.utils.exp_manager import exp_manager
from omegaconf import OmegaConf

import fedjob

RATE, LETTERS = 8000, ["a", "b", "c"]
epochs, folder = int(sys.argv[1]), Path(os.environ["FOLDER"])


def recordings(name: str, count: int) -> dict:
    """Write words of three tones each, and return the settings of their data loader."""
    random, lines = np.random.default_rng(count), []
    for number in range(count):
        word, path = random.permutation(3), folder / f"{name}-{number}.wav"
        sound = np.concatenate([np.sin(np.arange(RATE // 10) * 0.6 * (1 + letter)) for letter in word])
        soundfile.write(path, sound / 2 + random.normal(0, 0.05, sound.size), RATE)
        lines.append({"audio_filepath": str(path), "duration": 0.3, "text": "".join(LETTERS[at] for at in word)})
    (folder / name).write_text("".join(json.dumps(line) + "\n" for line in lines))
    return {"manifest_filepath": str(folder / name), "sample_rate": RATE, "labels": LETTERS, "batch_size": 4}


modules = "nemo.collections.asr.modules"
block = {"filters": 16, "repeat": 1, "kernel": [5], "stride": [1], "dilation": [1], "dropout": 0.1, "residual": False}
config = {
    "sample_rate": RATE,
    "preprocessor": {"_target_": f"{modules}.AudioToMelSpectrogramPreprocessor", "sample_rate": RATE, "features": 16},
    "encoder": {"_target_": f"{modules}.ConvASREncoder", "feat_in": 16, "activation": "relu", "jasper": [block]},
    "decoder": {"_target_": f"{modules}.ConvASRDecoder", "feat_in": 16, "num_classes": 3, "vocabulary": LETTERS},
    "train_ds": {**recordings("train", int(os.environ["RECORDINGS"])), "shuffle": True},
    "validation_ds": {**recordings("validation", 8), "shuffle": False},
    "optim": {"name": "adamw", "lr": 0.05, "sched": {"name": "CosineAnnealing", "warmup_steps": 2}},
}

pl.seed_everything(0)
trainer = pl.Trainer(max_epochs=epochs, accelerator="cpu", logger=False, enable_checkpointing=False)
exp_manager(trainer, {"exp_dir": str(folder / "experiments")})
model = EncDecCTCModel(OmegaConf.create(config), trainer)
if "FEDJOB_CONFIG" not in os.environ:
    trainer.fit(model)
    torch.save(model.state_dict(), folder / "trained.pt")
    sys.exit()

fedjob.patch(trainer)
while fedjob.is_running():
    trainer.validate(model)
    if os.environ.get("KILL") and trainer.current_epoch == epochs and not (folder / "killed").exists():
        (folder / "killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    trainer.fit(model)
    torch.save(model.state_dict(), folder / "trained.pt")
