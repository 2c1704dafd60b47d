"""Provision and start an NVFLARE proof-of-concept deployment, run one FedAvg job in it and stop it.

Usage: submit.py CLIENTS ROUNDS TENSORS VALUES ADVICE. One tensor is a numpy array, several are a PyTorch model.
"""

import sys
import time
from pathlib import Path

import numpy as np
from nvflare.recipe import PocEnv

LOGIN_SECONDS, RESULT_SECONDS = 120.0, 3600.0
# From NVFLARE's guide "Memory Management" and the options of its recipe.
MEMORY_ADVICE = {"enable_tensor_disk_offload": True, "server_memory_gc_rounds": 5, "client_memory_gc_rounds": 1}
# From its guide "FLARE Tensor Downloader". Each chunk costs a round trip, and the default is 2 MiB.
LATENCY_ADVICE = {"tensor_download_chunk_size": 128 << 20}
# From its guide on timeouts. By default, an idle client asks for a task every 2 s.
POLLING_ADVICE = {"server": {"task_request_interval": 0.1}}


def small(clients: int, rounds: int, values: int):
    from nvflare.app_common.np.recipes.fedavg import NumpyFedAvgRecipe

    initial = Path("initial.npy").resolve()
    np.save(initial, np.full(values, 0.5, np.float32))
    return NumpyFedAvgRecipe(
        name="benchmark", initial_ckpt=str(initial), min_clients=clients, num_rounds=rounds, train_script="client.py"
    )


def large(clients: int, rounds: int, tensors: int, values: int, advice: str):
    from nvflare.app_opt.pt.recipes.fedavg import FedAvgRecipe
    from nvflare.client.config import ExchangeFormat

    recipe = FedAvgRecipe(
        name="benchmark",
        model={"class_path": "model.Net", "args": {"tensors": tensors, "values": values}},
        min_clients=clients,
        num_rounds=rounds,
        train_script="client.py",
        server_expected_format=ExchangeFormat.PYTORCH,  # avoids a conversion
        **(MEMORY_ADVICE if advice == "memory" else {}),
    )
    if advice == "latency":
        recipe.add_server_config(LATENCY_ADVICE | POLLING_ADVICE)
        recipe.add_client_config(LATENCY_ADVICE)
    return recipe


if __name__ == "__main__":
    clients, rounds, tensors, values = map(int, sys.argv[1:5])
    recipe = small(clients, rounds, values) if tensors == 1 else large(clients, rounds, tensors, values, sys.argv[5])
    deployment = PocEnv(num_clients=clients, extra={"login_timeout": LOGIN_SECONDS})
    try:
        run = recipe.execute(deployment)
        if sys.argv[5] == "latency":
            # The console's requests would queue behind the models, and one late reply ends the deployment.
            time.sleep(RESULT_SECONDS)
        print("result", run.get_result(timeout=RESULT_SECONDS), flush=True)
    finally:
        deployment.stop()
