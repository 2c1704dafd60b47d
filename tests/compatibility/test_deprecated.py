"""Former names still work, and say what replaces them."""

import importlib
import subprocess
import sys

import pytest

import fedjob.api
import fedjob.jobfile
from fedjob.base import deprecated


def found(path):
    module, _, name = path.rpartition(".")
    return getattr(importlib.import_module(module), name)


@pytest.mark.parametrize(("old", "new"), deprecated.NAMES.items())
def test_a_former_name_is_the_current_object_and_warns_where_it_is_used(old, new):
    with pytest.warns(DeprecationWarning, match=f"{old} is deprecated; use {new}") as warned:
        assert found(old) is found(new)
    assert warned[0].filename == __file__


@pytest.mark.filterwarnings("error::DeprecationWarning")
def test_a_star_import_brings_the_former_names_without_a_warning():
    names = {}
    exec("from fedjob.api import *\nfrom fedjob import *\nfrom fedjob.client import *", names)
    assert names["Context"] is fedjob.Client
    assert names["loads"] is fedjob.jobfile.loads


def test_importing_a_former_name_warns_also_after_a_star_import():
    with pytest.warns(DeprecationWarning, match="fedjob.Context is deprecated"):
        exec("from fedjob import *\nfrom fedjob import Context", {})


def test_a_module_that_passes_the_client_api_on_does_not_warn():
    command = [sys.executable, "-W", "error::DeprecationWarning", "-c", "import fedjob.nvflare.rank_zero"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_an_unknown_name_is_still_an_error():
    with pytest.raises(AttributeError, match=r"module 'fedjob\.api' has no attribute 'lod'"):
        _ = fedjob.api.lod
