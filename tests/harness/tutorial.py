"""The tutorial's notebooks: their diffs and their execution. `make tutorial` rewrites diffs and outputs."""

from __future__ import annotations

import base64
import difflib
import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from harness.sources import ROOT

NOTEBOOKS = sorted((ROOT / "examples" / "tutorial").glob("*.ipynb"))
DIFF = re.compile(r"(?<=^```diff\n).*?(?=^```$)", re.M | re.S)
CHROMIUM = (
    "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking "
    "--disable-component-update --disable-sync"
)
KERNEL = {"display_name": "Python 3", "language": "python", "name": "python3"}


def read(path: Path) -> dict[str, Any]:
    """Return a notebook as plain JSON, which needs no Jupyter."""
    return json.loads(path.read_text("utf-8"))


def sources(path: Path, kind: str) -> list[str]:
    """Return the text of each cell of a kind: code or markdown."""
    return ["".join(cell["source"]) for cell in read(path)["cells"] if cell["cell_type"] == kind]


def files(path: Path) -> dict[str, str]:
    """Return the files that a notebook writes, by their path."""
    cells = (re.fullmatch(r"%%writefile (\S+)\n(.*)", source, re.S) for source in sources(path, "code"))
    return {cell[1]: cell[2].rstrip("\n") + "\n" for cell in cells if cell}


def diff(path: Path) -> str:
    """Return how the files of a notebook differ from those of the same name in the step before."""
    index = NOTEBOOKS.index(path)
    before = files(NOTEBOOKS[index - 1]) if index else {}
    return "".join(
        line
        for new, text in files(path).items()
        for old in before
        if Path(old).name == Path(new).name
        for line in difflib.unified_diff(before[old].splitlines(True), text.splitlines(True), old, new, n=1)
    )


def code_digest(path: Path) -> str:
    """Return the digest of a notebook's code, which it stores with the outputs of that code."""
    return hashlib.sha256(json.dumps(sources(path, "code")).encode()).hexdigest()[:16]


def execute(notebook: Any, folder: Path) -> None:
    """Run all cells of a notebook in a new kernel of this interpreter. Raises CellExecutionError."""
    from jupyter_client import AsyncKernelManager
    from jupyter_client.kernelspec import KernelSpecManager
    from nbclient import NotebookClient

    # Without folders of kernels, a user's own "python3" cannot take the place of this environment's.
    kernels = KernelSpecManager(kernel_dirs=[])
    with tempfile.TemporaryDirectory() as sockets:  # unlike ports, they cannot collide with those of other tests
        manager = AsyncKernelManager(kernel_spec_manager=kernels, transport="ipc", ip=f"{sockets}/kernel")
        client = NotebookClient(notebook, manager, record_timing=False, startup_timeout=200)
        client.execute(cwd=str(folder), cleanup_kc=True)


def _png(svg: str) -> str:
    """Return a picture as PNG in base64. JupyterLab shows no SVG of a notebook that it has not run itself."""
    from PIL import Image

    size = ElementTree.fromstring(svg).attrib
    with tempfile.TemporaryDirectory() as folder:
        source, target = Path(folder, "picture.svg"), Path(folder, "picture.png")
        source.write_text(svg, encoding="utf-8")
        command = ["chromium", *CHROMIUM.split(), *(["--no-sandbox"] if os.geteuid() == 0 else [])]
        command += [f"--user-data-dir={folder}/profile", f"--screenshot={target}", "--window-size=1000,1000"]
        subprocess.run([*command, source.as_uri()], check=True, capture_output=True, timeout=200)
        whole = Image.open(target)
        whole.crop((0, 0, int(size["width"]), int(size["height"]))).save(target)
        return base64.b64encode(target.read_bytes()).decode()


def _lasting(cell: Any) -> list[Any]:
    """Return a cell's results, as plain text or PNG. Printed lines have times and paths, so they are left out."""
    kept = [output for output in cell.outputs if "data" in output]
    for output in kept:
        data = output.data
        picture = _png(data["image/svg+xml"]) if "image/svg+xml" in data else data.get("image/png")
        output.data = (
            {"image/png": picture, "text/plain": cell.metadata.alt} if picture else {"text/plain": data["text/plain"]}
        )
    return kept


def rewrite(path: Path) -> None:
    """Run a notebook, and store its diff and its outputs."""
    import nbformat

    notebook = nbformat.read(path, as_version=4)
    with tempfile.TemporaryDirectory() as folder:
        execute(notebook, Path(folder))
    for cell in notebook.cells:
        if cell.cell_type == "code":
            cell.outputs = _lasting(cell)
        else:
            cell.source = DIFF.sub(lambda _: diff(path), cell.source)
    notebook.metadata = {"kernelspec": KERNEL, "language_info": {"name": "python"}, "code": code_digest(path)}
    nbformat.write(notebook, path)


if __name__ == "__main__":
    for each in NOTEBOOKS:
        if not sys.argv[1:] or each.name[0] in sys.argv[1].split(","):
            rewrite(each)
