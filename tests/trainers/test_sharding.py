"""DeepSpeed's ZeRO and the Hugging Face trainer's FSDP2, with two processes at each site."""

import os
import shutil
import subprocess
import sys
from importlib.resources import files
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file, save_file

from harness import environments
from harness.patience import scale
from trainers.small_llama import save_base

pytestmark = pytest.mark.timeout(900)

TRAINER = str(Path(__file__).with_name("sharded_job.py"))
LOOP = str(Path(__file__).with_name("engine_job.py"))
TORCHRUN = [sys.executable, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "2"]
ROUNDING = 2**-24  # to float32, of a weight below 2
PACKAGES = ("deepspeed==0.20.4", "einops==0.8.2", "hjson==3.1.0", "py-cpuinfo==9.0.0")


@pytest.fixture(scope="module")
def deepspeed(tmp_path_factory):
    """The variables with which a script finds DeepSpeed. Once it is installed, accelerate imports it in every test."""
    folder = tmp_path_factory.mktemp("deepspeed")
    environments.uv("pip", "install", "--python", sys.executable, "--no-deps", "--target", folder, *PACKAGES)
    paths = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    yield {"PYTHONPATH": paths, "DS_ACCELERATOR": "cpu", "CXX": "false"}  # as in the default image, nothing compiles
    shutil.rmtree(folder)


@pytest.fixture
def variables(request, options):
    usual = {"OMP_NUM_THREADS": "1", "HF_HUB_OFFLINE": "1", "TORCHDYNAMO_DISABLE": "1"}
    return usual | (request.getfixturevalue("deepspeed") if "zero" in options else {})


def choose_launcher(options):
    """Return torchrun, or accelerate with one of the configurations that TRL ships."""
    if not (name := options.split()[0]).endswith(".yaml"):
        return TORCHRUN
    config = str(files("trl") / "accelerate_configs" / name)
    launch = [sys.executable, "-m", "accelerate.commands.launch"]
    return [*launch, "--config_file", config, "--num_processes", "2", "--main_process_port", "0"]


@pytest.fixture
def run_alone(options, variables, tmp_path):
    def run(script, steps, site="alone"):
        command = [*choose_launcher(options), script, tmp_path, str(steps), *options.split()]
        subprocess.run(command, env=os.environ | variables | {"SITE": site}, check=True, timeout=scale(300))
        return torch.load(tmp_path / f"{site}-trained.pt")

    return run


@pytest.fixture
def run_job(options, variables, new_job, tmp_path):
    def run(script, steps, names, code=0, **spec):
        arguments = [script, str(tmp_path), str(steps), *options.split()]
        trainer = {"command": ["python", *arguments], "processesPerNode": 2}
        if (launcher := choose_launcher(options)) != TORCHRUN:
            trainer = {"command": [*launcher, *arguments]}
        trainer["env"] = [{"name": name, "value": value} for name, value in variables.items()]
        sites = [{"name": name, "env": [{"name": "SITE", "value": name}]} for name in names]
        policy = {"siteRestarts": int("kill" in options)}
        started = new_job("", sites, trainer=trainer, failurePolicy=policy, **spec).start()
        assert started.wait(500) == code, started.story()
        assert code or started.status.get("warnings", []) == []
        assert (tmp_path / "killed").exists() == ("kill" in options)
        return started

    return run


@pytest.fixture
def start(tmp_path):
    """`spec.model` for the loop, with weights far from its own."""
    shapes = {"0.weight": (7, 5), "0.bias": (7,), "2.weight": (3, 7), "2.bias": (3,)}
    torch.manual_seed(1)
    save_file({name: torch.rand(shape) for name, shape in shapes.items()}, tmp_path / "start.safetensors")
    return {"initial": {"path": str(tmp_path / "start.safetensors")}}


def measure_difference(run, expected):
    final = load_file(run.folder / "model.safetensors")
    return max(float((final[name].double() - value).abs().max()) for name, value in expected.items())


@pytest.mark.parametrize("options", ["zero3 bf16"])
def test_an_engine_steps_from_the_global_model(run_job, start):
    """Each of two steps of Adam moves a weight by up to 0.01."""
    run = run_job(LOOP, 1, "a", workflow={"rounds": 2}, model=start)
    assert 0.015 < measure_difference(run, load_file(start["initial"]["path"])) < 0.025


@pytest.mark.nightly
@pytest.mark.rotate(4)
@pytest.mark.parametrize(
    "options",
    [
        "zero2 bf16 kill save",
        "zero3 lora kill",
        "fsdp2 kill",
        "zero1 configured",
        "zero2 offload",
        "zero3 bf16 dpo offload configured kill",
        "fsdp2 lora bf16 recompute",
        "fsdp2 dpo",
        "zero1.yaml bf16 dpo",
        "zero2.yaml bf16 lora",
        "zero3.yaml bf16 save",
        "fsdp2.yaml bf16",
    ],
)
def test_one_site_equals_the_trainer_alone(run_alone, run_job, tmp_path):
    save_base(tmp_path / "base")
    expected = run_alone(TRAINER, 6)
    run = run_job(TRAINER, 2, "a", workflow={"rounds": 3, "options": {"evaluate": True}})
    assert measure_difference(run, expected) == 0
    assert run.history[-1].metrics["eval_loss"] == pytest.approx(float((tmp_path / "loss").read_text()))


@pytest.mark.nightly
@pytest.mark.parametrize("options", ["zero3 bf16 kill"])
def test_excluded_tensors_survive_a_restart(run_alone, run_job, tmp_path):
    save_base(tmp_path / "base")
    run = run_job(TRAINER, 1, "a", workflow={"rounds": 3}, model={"exchange": {"include": ["!*mlp*"]}})
    assert (
        measure_difference(run, {name: each for name, each in run_alone(TRAINER, 3).items() if "mlp" not in name}) == 0
    )


def average(a, b):
    """Return the mean of the sites' weights; they have 20 and 16 examples."""
    assert max(float((a[name] - b[name]).abs().max()) for name in a) > 0.001
    return {name: (20 * a[name].double() + 16 * b[name].double()) / 36 for name in a}


@pytest.mark.nightly
@pytest.mark.rotate(1)
@pytest.mark.parametrize("options", ["zero2 bf16 lora record", "zero3 fresh record", "fsdp2 record"])
def test_two_sites_continue_from_their_mean(run_job, tmp_path):
    def load(moment):
        return [torch.load(tmp_path / f"{site}-{moment}.pt") for site in "ab"]

    save_base(tmp_path / "base")
    run = run_job(TRAINER, 1, "ab", workflow={"rounds": 2})
    mean = average(*load("after-1"))
    for weights in load("before-2"):
        torch.testing.assert_close(weights, mean, rtol=0, atol=ROUNDING, check_dtype=False)
    assert measure_difference(run, average(*load("after-2"))) <= ROUNDING


@pytest.mark.nightly
@pytest.mark.rotate(1)
@pytest.mark.parametrize("options", ["fsdp2 lora record kill", "fsdp2 record kill", "zero3 record kill"])
def test_with_overlap_two_sites_continue_from_their_estimates(run_job, tmp_path):
    def load(moment):
        return [torch.load(tmp_path / f"{site}-{moment}.pt") for site in "ab"]

    save_base(tmp_path / "base")
    run = run_job(TRAINER, 1, "ab", workflow={"rounds": 4, "options": {"overlap": True}})
    first, second = load("after-1"), load("after-2")
    torch.testing.assert_close(load("before-2"), first, rtol=0, atol=0)
    model = average(*first)
    for start, trained, estimate in zip(first, second, load("before-3"), strict=True):
        expected = {name: trained[name] - 0.75 * (start[name] - model[name]) for name in model}
        torch.testing.assert_close(estimate, expected, rtol=0, atol=4 * ROUNDING, check_dtype=False)
    assert measure_difference(run, average(*load("after-4"))) <= 16 * ROUNDING


@pytest.mark.nightly
@pytest.mark.rotate(2)
@pytest.mark.parametrize("options", ["zero2 bf16 early kill", "zero3 bf16 kill", "zero3 engine frozen", "zero1 load"])
def test_one_site_equals_the_loop_alone(run_alone, run_job):
    assert measure_difference(run_job(LOOP, 2, "a", workflow={"rounds": 3}), run_alone(LOOP, 6)) == 0


@pytest.mark.nightly
@pytest.mark.rotate(2)
@pytest.mark.parametrize("options", ["zero2 bf16 engine", "zero3", "zero1 load", "zero0 bf16"])
def test_the_loops_of_two_sites_train_the_global_model(options, run_alone, run_job, start):
    run = run_job(LOOP, 2, "ab", workflow={"rounds": 1}, model=start)
    mean = average(*(run_alone(LOOP, 2, site) for site in "ab"))
    assert measure_difference(run, mean) <= (2**-8 if "bf16" in options else 1e-7)


@pytest.mark.nightly
@pytest.mark.rotate(2)
@pytest.mark.parametrize(
    ("script", "options", "workflow", "fix"),
    [
        (TRAINER, "zero2", "FedProx", "shard with FSDP2"),
        (TRAINER, "zero2 nvme", "FedAvg", 'set it to "cpu"'),
        (TRAINER, "fsdp1", "FedAvg", "set fsdp_version to 2"),
        (LOOP, "zero2", "FedProx", "shard with FSDP2"),
        (LOOP, "zero2 private", "FedAvg", "unit Site"),
        (LOOP, "zero3 clone", "FedAvg", "without copying"),
    ],
    ids=lambda value: Path(value).stem,
)
def test_what_would_go_wrong_is_refused(script, workflow, fix, run_job, tmp_path):
    save_base(tmp_path / "base")
    settings = {"mu": 0.1} if workflow == "FedProx" else {}
    run = run_job(script, 1, "a", code=1, workflow={"type": workflow, "rounds": 1, "options": settings})
    assert fix in run.log("a")
