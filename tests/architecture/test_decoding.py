"""Only `wire.decode` makes a message from a peer's bytes, so no text escapes its sanitizing."""

from __future__ import annotations

import ast
from pathlib import Path

from harness.sources import nodes, offenders


def parses(source: str) -> list[str]:
    """Calls that make a message from bytes."""
    ways = {"FromString", "ParseFromString", "MergeFromString"}
    return [n.attr for n in nodes(source) if isinstance(n, ast.Attribute) and n.attr in ways]


def test_no_other_module_makes_a_message_from_bytes() -> None:
    """distributed.py reads what its own rank 0 has written, and tensorboard_sink.py its own event files."""
    assert {Path(path).name for path in offenders(parses)} == {"decode.py", "distributed.py", "tensorboard_sink.py"}
    assert parses("grpc.stream_stream(path, None, wire.Reply.FromString)") == ["FromString"]
