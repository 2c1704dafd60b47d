"""Provision and start an NVFLARE proof-of-concept deployment, run one FedAvg job in it and stop it.

Usage: submit.py CLIENTS ROUNDS TENSORS VALUES TUNED. One tensor is a numpy array, several are a PyTorch model.
"""

import sys
from pathlib import Path

import numpy as np
from nvflare.recipe import PocEnv

LOGIN_SECONDS, RESULT_SECONDS = 120.0, 3600.0
# From NVFLARE's guide "Memory Management" and the options of its recipe.
ADVICE = {"enable_tensor_disk_offload": True, "server_memory_gc_rounds": 5, "client_memory_gc_rounds": 1}


def small(clients: int, rounds: int, values: int):
    from nvflare.app_common.np.recipes.fedavg import NumpyFedAvgRecipe

    initial = Path("initial.npy").resolve()
    np.save(initial, np.full(values, 0.5, np.float32))
    return NumpyFedAvgRecipe(
        name="benchmark", initial_ckpt=str(initial), min_clients=clients, num_rounds=rounds, train_script="client.py"
    )


def large(clients: int, rounds: int, tensors: int, values: int, tuned: int):
    from nvflare.app_opt.pt.recipes.fedavg import FedAvgRecipe
    from nvflare.client.config import ExchangeFormat

    return FedAvgRecipe(
        name="benchmark",
        model={"class_path": "model.Net", "args": {"tensors": tensors, "values": values}},
        min_clients=clients,
        num_rounds=rounds,
        train_script="client.py",
        server_expected_format=ExchangeFormat.PYTORCH,  # avoids a conversion
        **(ADVICE if tuned else {}),
    )


if __name__ == "__main__":
    clients, rounds, tensors, values, tuned = map(int, sys.argv[1:])
    recipe = small(clients, rounds, values) if tensors == 1 else large(clients, rounds, tensors, values, tuned)
    deployment = PocEnv(num_clients=clients, extra={"login_timeout": LOGIN_SECONDS})
    try:
        run = recipe.execute(deployment)
        print("result", run.get_result(timeout=RESULT_SECONDS), flush=True)
    finally:
        deployment.stop()
