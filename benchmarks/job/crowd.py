"""Many sites in one process: `crowd.py BYTES CONFIG…`. Each has its own client, certificate and connections."""

import sys
import threading
import time

import numpy as np
from grpc import _common

import fedjob
from fedjob.client.client import Client

# Threads poll while they wait for gRPC or for the interpreter's lock. Thousands of them would do nothing else.
_common.MAXIMUM_WAIT_TIMEOUT = 30.0
sys.setswitchinterval(0.2)
TURNS = threading.Semaphore(4)
MODEL = {"w": np.random.default_rng(0).random(int(sys.argv[1]) // 4, np.float32)}


def site(client: Client) -> None:
    with client:
        while client.is_running():
            with TURNS:
                if (model := client.receive()) is not None:
                    model.params["w"][0] += 1  # else the job warns that the update changes nothing
                    client.send(fedjob.FLModel(params=model.params))


threads = []
for config in sys.argv[2:]:
    threads.append(threading.Thread(target=site, args=(Client(MODEL, config_file=config),)))
    threads[-1].start()
    time.sleep(0.08)  # spreads the handshakes
for thread in threads:
    thread.join()
