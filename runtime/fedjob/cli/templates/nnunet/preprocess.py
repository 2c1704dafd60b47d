"""A site's training cases as nnU-Net preprocesses them, kept from one start of the script to the next."""

import hashlib
import os
import shutil
from pathlib import Path

import data
from plan import DATASET
from torch.utils.data import DataLoader

DIRECTORY = Path(os.environ.get("FEDJOB_OUTPUT", "."), "nnUNet_preprocessed")
ENDINGS = (".b2nd", "_seg.b2nd", ".pkl")  # of the files of a case


def preprocess(plan, cases, workers):
    """Leave exactly these cases in DIRECTORY, and preprocess those that are missing or have changed."""
    finished = DIRECTORY / DATASET / plan.configuration.data_identifier
    unfinished = DIRECTORY / "unfinished"
    shutil.rmtree(unfinished, ignore_errors=True)
    unfinished.mkdir(parents=True)
    finished.mkdir(parents=True, exist_ok=True)

    named = {f"{case.name}.{digest(plan, case)}": case for case in cases}
    for path in set(finished.iterdir()) - {finished / (name + ending) for name in named for ending in ENDINGS}:
        path.unlink()
    missing = [name for name in named if not all((finished / (name + ending)).exists() for ending in ENDINGS)]
    print(f"preprocessing {len(missing)} of {len(cases)} cases")
    for name in missing:
        data.read(named[name])

    def save(name):
        case = named[name]
        preprocessor = plan.configuration.preprocessor_class(verbose=False)
        settings = plan.manager, plan.configuration, plan.dataset
        preprocessor.run_case_save(str(unfinished / name), case.images, case.label, *settings)
        for ending in ENDINGS:
            with (unfinished / (name + ending)).open("rb") as file:
                os.fsync(file.fileno())
            (unfinished / (name + ending)).replace(finished / (name + ending))

    list(map_in_workers(save, missing, min(workers, 4)))  # each needs memory for several copies of a scan


def map_in_workers(function, items, workers):
    """Return an iterable of the function's results in the order of the items. With 0 workers, this process calls it."""
    context = "fork" if workers else None
    return DataLoader(items, batch_size=None, collate_fn=function, num_workers=workers, multiprocessing_context=context)


def digest(plan, case):
    """Return a text that changes with the plan and with the contents of a case."""
    found = hashlib.sha256(bytes(plan.checksum.tolist()))
    for path in (*case.images, case.label):
        with path.open("rb") as file:
            found.update(hashlib.file_digest(file, "sha256").digest())
    return found.hexdigest()[:16]


def remove():
    shutil.rmtree(DIRECTORY, ignore_errors=True)
