"""Run a script of the nnunet template, which kills itself once at each of some points. Arguments: DIRECTORY SCRIPT."""

import itertools
import os
import runpy
import signal
import sys
from pathlib import Path

import fedjob
from fedjob.client.client import Client

directory, script = sys.argv[1:]


def kill_after(owner, name, calls):
    function = getattr(owner, name)
    marker = Path(directory, f"{script} {name}")
    counter = itertools.count(1)

    def call(*arguments, **options):
        result = function(*arguments, **options)
        if next(counter) == calls and not marker.exists():
            marker.touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return result

    setattr(owner, name, call)


match script, fedjob.get_site_name():
    case "compare.py", "site-2":
        kill_after(Client, "receive", 1)
    case "fingerprint.py", "site-2":
        from fedjob.tabular.statistics.masked.site import Contributor

        kill_after(Contributor, "respond", 8)
    case "train.py", "site-1":
        from nnunetv2.preprocessing.preprocessors.default_preprocessor import DefaultPreprocessor

        kill_after(DefaultPreprocessor, "run_case_save", 3)
    case "train.py", "site-2":
        from nnunetv2.training.nnUNetTrainer.nnUNetTrainer import nnUNetTrainer

        kill_after(nnUNetTrainer, "train_step", 5)

sys.path.insert(0, str(Path.cwd()))
runpy.run_path(script, run_name="__main__")
