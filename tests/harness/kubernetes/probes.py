"""The probes of an operator's replica, as a kubelet sends them."""

from __future__ import annotations

import urllib.error
import urllib.request


def probe(port: int, path: str = "/readyz") -> tuple[int, str]:
    """Return the status code and text of a probe; 0 while the port is closed."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError:
        return 0, ""


def works(port: int) -> bool:
    """Return whether a replica leads and is ready."""
    return probe(port, "/leaderz")[0] == 200 and probe(port) == (200, "ok")
