"""The script of every site: it runs a bundle's own training configuration in rounds."""

import os
import sys
from pathlib import Path

from monai.bundle import ConfigWorkflow

import fedjob

BUNDLE = Path(__file__).parent / "bundle"
LOCAL_EPOCHS = int(os.environ.get("LOCAL_EPOCHS", "2"))  # in each round


def read_bundle(*names):
    """Return the workflow of some files in the bundle's `configs`, named without .json or .yaml. Later ones override."""
    sys.path.insert(0, str(BUNDLE))  # for the bundle's `scripts`
    files = {path.stem: str(path) for path in (BUNDLE / "configs").iterdir()}
    return ConfigWorkflow([files[name] for name in names], bundle_root=str(BUNDLE))


def use_site_paths(parser):
    """Read the site's data, and keep logs and checkpoints at the site, where they replace no pretrained weights."""
    output = os.environ["FEDJOB_OUTPUT"]
    parser.update({"dataset_dir": os.environ["FEDJOB_DATA"], "output_dir": output})
    parser.parse()
    parser.update({key: output for key in parser.ref_resolver.items if key.endswith("::save_dir")})


def main():
    workflow = read_bundle("train", *sys.argv[1:])  # such as multi_gpu_train
    use_site_paths(workflow.parser)
    workflow.initialize()
    parser = workflow.parser
    trainer = parser.get_parsed_content("train::trainer" if "train::trainer" in parser else "trainer")

    fedjob.patch(trainer, local_epochs=LOCAL_EPOCHS)
    while fedjob.is_running():
        trainer.run()


if __name__ == "__main__":
    main()
