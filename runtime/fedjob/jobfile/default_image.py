"""What scripts can import in the default image. Tests compare it with the image's locks, and with the image."""

import sys
from typing import Final

PYTHON: Final = (3, 14)
PACKAGES: Final = frozenset({
    "annotated_types", "blake3", "cffi", "cryptography", "dateutil", "fedjob", "filelock", "fsspec", "functorch",
    "google", "grpc", "jinja2", "markupsafe", "ml_dtypes", "mpmath", "networkx", "numpy", "opacus", "opt_einsum",
    "pandas", "pip", "prometheus_client", "pyarrow", "pycparser", "pydantic", "pydantic_core", "python_calamine",
    "scipy", "setuptools", "sympy", "torch", "torchgen", "typing_extensions", "typing_inspection", "tzdata", "xxhash",
    "yaml", "zstandard",
})  # fmt: skip
_WITH_CUDA: Final = frozenset({"cuda", "nvidia", "triton"})
# The command may run in a later Python, whose standard library differs by these modules.
_REMOVED_LATER: Final = frozenset({"sre_compile", "sre_constants", "sre_parse"})
_ADDED_LATER: Final = frozenset({"profiling"})
_MODULES: Final = (sys.stdlib_module_names - _ADDED_LATER) | _REMOVED_LATER | PACKAGES | _WITH_CUDA | {"__main__"}


def has_module(name: str) -> bool:
    """Return whether the image has a top-level module."""
    return name in _MODULES
