"""Causes for which PyTorch cannot use a GPU. A small C library stands in for the driver."""

import shutil
import subprocess
from types import SimpleNamespace

import pytest

from fedjob.client.process import gpu_check


def torch(cuda=None, hip=None, initialized=False):
    """Return what the check may use of PyTorch, which has nothing that initializes CUDA."""
    return SimpleNamespace(
        version=SimpleNamespace(cuda=cuda, hip=hip), cuda=SimpleNamespace(is_initialized=lambda: initialized)
    )


@pytest.fixture(autouse=True)
def _no_driver(monkeypatch, tmp_path):
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.setattr(gpu_check, "_DRIVER", "libcuda-absent.so.1")
    monkeypatch.setattr(gpu_check, "_MOUNTED", tmp_path)


@pytest.mark.parametrize(
    ("vendor", "module", "cause"),
    [
        ("nvidia", torch(), "built without CUDA"),
        ("amd", torch(cuda="13.0"), "built without ROCm"),
        ("nvidia", torch(cuda="13.0"), "pods.runtimeClassName"),
    ],
)
def test_the_cause_is_named(vendor, module, cause):
    assert cause in gpu_check.unusable(vendor, module)


def test_a_gpu_that_works_gets_no_warning():
    assert gpu_check.unusable("nvidia", torch(cuda="13.0", initialized=True)) == ""
    assert gpu_check.unusable("amd", torch(hip="6.4")) == ""


def test_a_driver_outside_the_loaders_path_is_found(tmp_path):
    (tmp_path / "libcuda-absent.so.1").touch()
    assert f"{tmp_path}; add that folder to LD_LIBRARY_PATH" in gpu_check.unusable("nvidia", torch(cuda="13.0"))


def test_a_variable_that_hides_the_gpu_is_named(monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert "CUDA_VISIBLE_DEVICES hides it" in gpu_check.unusable("nvidia", torch(cuda="13.0"))


@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
def test_a_driver_must_support_the_major_version_of_cuda(monkeypatch, tmp_path):
    source = "int cuDriverGetVersion(int *version) { *version = 12020; return 0; }"
    driver = tmp_path / "driver.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", driver], input=source, text=True, check=True)
    monkeypatch.setattr(gpu_check, "_DRIVER", str(driver))
    assert "supports CUDA 12, but this PyTorch needs CUDA 13.0" in gpu_check.unusable("nvidia", torch(cuda="13.0"))
    assert gpu_check.unusable("nvidia", torch(cuda="12.8")) == ""
