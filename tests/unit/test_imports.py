"""A pause of the garbage collector leaves it as the script has set it."""

import gc
import subprocess
import sys

import pytest

from fedjob.base.imports import gc_paused


@pytest.mark.parametrize("enabled", [True, False])
def test_the_collector_is_restored_after_an_error(enabled: bool, request: pytest.FixtureRequest) -> None:
    request.addfinalizer(gc.enable)
    (gc.enable if enabled else gc.disable)()
    with pytest.raises(ImportError, match="False"), gc_paused():
        raise ImportError(gc.isenabled())
    assert gc.isenabled() == enabled


@pytest.mark.parametrize("frozen", [True, False])
def test_only_what_the_script_has_frozen_is_frozen(frozen: bool) -> None:
    code = f"""
import gc
from fedjob.base.imports import gc_paused
own = []
if {frozen}:
    gc.freeze()
with gc_paused():
    import colorsys
assert any(each is own for each in gc.get_objects()) != {frozen}
assert any(each is colorsys for each in gc.get_objects())
"""
    subprocess.run([sys.executable, "-c", code], check=True)
