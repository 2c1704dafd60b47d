"""A real S3 server on the loopback: SeaweedFS, which `hack/seaweedfs` installs."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from fedjob.local.ports import reserve_port
from harness.kubernetes.kube import until
from harness.kubernetes.processes import Processes

ROOT = Path(__file__).parents[2]
KEY, READER_KEY, SECRET = "ada", "reader", "correct-horse"
BUCKET = "models"
_PORTS = ("master.port", "volume.port", "filer.port", "s3.port")


@contextmanager
def object_store(folder: Path) -> Iterator[str]:
    """Run a server with one bucket, and yield its URL once it takes objects."""
    program = subprocess.run(
        [ROOT / "hack" / "seaweedfs"], stdout=subprocess.PIPE, text=True, check=True
    ).stdout.strip()
    if not program:
        pytest.skip("needs SeaweedFS, or micromamba to install it")
    identities = [
        {"name": key, "credentials": [{"accessKey": key, "secretKey": SECRET}], "actions": actions}
        for key, actions in ((KEY, ["Admin", "Read", "Write", "List"]), (READER_KEY, ["Read", "List"]))
    ]
    (folder / "s3.json").write_text(json.dumps({"identities": identities}))
    ports = {f"{name}{grpc}": reserve_port() for name in _PORTS for grpc in ("", ".grpc")}
    options = {
        **ports, "dir": folder, "ip": "127.0.0.1", "master.peers": "none", "master.telemetry": "false",
        "master.volumeSizeLimitMB": 256, "volume.max": 1000, "volume.minFreeSpace": "100MiB",
        "filer.localSocket": folder / "filer.sock", "s3": "true", "s3.config": folder / "s3.json",
        "s3.localSocket": folder / "s3.sock", "s3.port.iceberg": 0,
    }  # fmt: skip
    processes = Processes(folder)
    processes.start(program, "server", *(f"-{name}={value}" for name, value in options.items()))
    url = f"http://127.0.0.1:{ports['s3.port']}"

    def takes_objects() -> bool:
        processes.check()
        try:
            if not client.list_buckets()["Buckets"]:
                client.create_bucket(Bucket=BUCKET)
            client.put_object(Bucket=BUCKET, Key="probe", Body=bytes(1 << 20))
        except BotoCoreError, ClientError:
            return False
        return True

    try:
        client = connect(url)
        until("SeaweedFS to take objects", takes_objects)
        yield url
    finally:
        processes.end("weed")


def environment(url: str) -> dict[str, str]:
    """Return variables with which a client finds this server, and asks no other host, file or proxy for anything."""
    return {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "BOTO_CONFIG": os.devnull,
        "no_proxy": "127.0.0.1",
    }


def connect(url: str) -> Any:
    """Return a client with all rights."""
    config = Config(proxies={}, retries={"total_max_attempts": 1}, defaults_mode="legacy")
    return boto3.session.Session(KEY, SECRET, region_name="us-east-1").client("s3", endpoint_url=url, config=config)
