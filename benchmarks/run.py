"""Run benchmarks: `python benchmarks/run.py --only empty-round,startup` prints a table and writes build/bench.json.

Each measure is a module with `measure(settings) -> Figure`. Peers are installed before the first measure.
`--smoke` runs every measure in a small size, as a test; its figures are meaningless.
`--against REV` compares the working tree with a commit, and writes no result.
"""

from __future__ import annotations

import argparse
import json
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

import against
import aggregators
import base_delivery
import boosted_trees
import console_lists
import deltas
import disk
import empty_round
import far_round
import gateway
import high_latency
import large_object
import large_round
import machine
import many_sites
import mean_cpu
import memory
import placement
import plot
import pooled_scores
import profile_round
import queries
import read_tables
import regression_fits
import relayed_round
import scaling
import secure_aggregation
import server_memory
import simulation
import slow_link
import stalled_sites
import startup
import traffic
import transfer
from comparison import PEERS
from far_loopback import NoLinkError
from figure import GIB, MIB, Figure, Settings, load_text
from folders import BUILD, ROOT
from processes import MeasureError
from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

MEASURES: dict[str, Callable[[Settings], Figure]] = {
    "transfer": transfer.measure,
    "round": large_round.measure,
    "empty-round": empty_round.measure,
    "startup": startup.measure,
    "memory": memory.measure,
    "large-object": large_object.measure,
    "base-model": base_delivery.measure,
    "scaling": scaling.measure,
    "many-sites": many_sites.measure,
    "high-latency": high_latency.measure,
    "gateway": gateway.measure,
    "remote-sites": gateway.measure_memory,
    "relay": relayed_round.measure,
    "slow-link": slow_link.measure,
    **far_round.MEASURES,
    **deltas.MEASURES,
    "mean-cpu": mean_cpu.measure,
    "server-memory": server_memory.measure,
    "stalled-sites": stalled_sites.measure,
    "disk": disk.measure,
    "traffic": traffic.measure,
    "aggregators": aggregators.measure,
    "secure-aggregation": secure_aggregation.measure,
    "simulation": simulation.measure,
    "boosted-trees": boosted_trees.measure,
    "boosted-trees-link": boosted_trees.measure_on_link,
    "regression": regression_fits.measure,
    "tables": read_tables.measure,
    "queries": queries.measure,
    "scores": pooled_scores.measure,
    "placement": placement.measure,
    "console": console_lists.measure,
    "profile": profile_round.measure,
}
FORMER_NAMES = {
    "P1": "transfer", "P2": "round", "P3": "empty-round", "P4": "startup", "P5": "memory", "P6": "large-object",
    "P7": "scaling", "P9": "many-sites", "P10": "high-latency", "P11": "traffic", "W4": "aggregators",
}  # fmt: skip
SMOKE = Settings(
    folder=BUILD / "smoke", rounds=10, peer_rounds=3, starts=1, transfers=1, model=16 * MIB, large=0, model_rounds=4,
    peer_model_rounds=2, grid=((16 * MIB, 2),), sizes=(16 * MIB, 32 * MIB), clients=(2, 3), client_model=16 * MIB,
    object=64 * MIB, cuts=2, sites=4, site_rounds=8, idle_seconds=1.0, crowds=((MIB, 2),), aggregators=1,
    links=("resets",), round_trip_seconds=0.004, gateway_job=(16 * MIB, 2), remote_job=(4 * MIB, 3),
    far_model=16 * MIB, turns=1, fine_tunes=False,
    exchanges=(traffic.INT8,), example_seeds=0, masked_values=1_000_000, simulated_sites=4, simulated_rounds=2,
    tree_rows=(1000, 4000), tree_rounds=2, table_rows=20_000, placed_jobs=5, placements=1, listed_jobs=20,
    slow_links=((20, MIB),), scored_rows=(2000,),
)  # fmt: skip


def main() -> int:
    """Run the measures. Returns 0, or 1 if a measure failed; missed goals do not count."""
    only, keep, settings = _arguments()
    # Exit on SIGTERM through `finally`, which ends the started processes.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    described = machine.describe()
    figures: dict[str, Figure] = {}
    failures: dict[str, str] = {}
    result = settings.folder.with_suffix(".json")
    if not settings.against:
        _install_peers(only, settings)
    for name in only:
        print(f"{name} …", file=sys.stderr, flush=True)
        try:
            figures[name] = _with_load((against.MEASURES if settings.against else MEASURES)[name], settings)
        except NoLinkError as e:
            figures[name] = Figure(f"skipped: {e}", 0.0, "", "", False)
        except (MeasureError, OSError, subprocess.SubprocessError) as e:
            failures[name] = str(e)
        if not settings.against:
            _write(result, described, figures, failures, keep=keep)  # now, in case the next measure crashes
    Console().print(table(figures))
    print(f"{described['processor']}, {described['cores']} cores, {described['memory_gib']} GiB")
    if not settings.against:
        print(result.relative_to(ROOT) if result.is_relative_to(ROOT) else result)
    for name, why in failures.items():
        print(f"{name} failed: {why}", file=sys.stderr)
    return 1 if failures else 0


def _install_peers(only: tuple[str, ...], settings: Settings) -> None:
    for name in settings.peers:
        PEERS[name].install()
    if "simulation" in only and "flower" in settings.peers:
        simulation.install()


def _with_load(measure: Callable[[Settings], Figure], settings: Settings) -> Figure:
    began, foreign = time.monotonic(), machine.foreign_seconds()
    figure = measure(settings)
    cores = (machine.foreign_seconds() - foreign) / max(time.monotonic() - began, 1.0)  # the counters are coarse
    return replace(figure, foreign_cores=round(max(cores, 0.0), 2))


def _write(
    path: Path, described: dict[str, Any], figures: dict[str, Figure], failures: dict[str, str], *, keep: bool
) -> None:
    """Write the result and its charts. keep: retain the results of other measures in the file."""
    old: dict[str, Any] = json.loads(path.read_text(encoding="utf-8")) if keep and path.exists() else {}
    new = {name: asdict(figure) | _describe_setup(figure, described) for name, figure in figures.items()}
    new |= {name: {"met": False, "error": why, "taken": described["date"]} for name, why in failures.items()}
    result = {name: (old | new)[name] for name in MEASURES if name in old | new} | {"machine": described}
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(result, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")
    for form in (".svg", ".html"):
        plot.draw(result, path.with_suffix(form))


def _describe_setup(figure: Figure, described: dict[str, Any]) -> dict[str, Any]:
    """Return when and with what a figure was taken, which it keeps beside figures of other runs."""
    measured = {plot.framework(name) for name in figure.peers}
    versions = {plot.NAMES[name]: peer.VERSION for name, peer in PEERS.items() if name in measured}
    return {
        "taken": described["date"],
        "processor": described["processor"],
        "versions": {"Python": described["python"], **versions},
    }


def table(figures: dict[str, Figure]) -> Table:
    """Return the figures as a table that fits 80 columns, however many peers they have."""
    found = Table("benchmark", "result", "met", box=box.HORIZONTALS, show_lines=True, show_edge=False, pad_edge=False)
    for name, figure in figures.items():
        for row in (figure, *figure.further):
            values = {plot.OURS: row.value, **row.peers} if row.unit else {}
            lines = [row.title, *(f"  {plot.NAMES.get(who, who)}: {v:g} {row.unit}" for who, v in values.items())]
            lines += [f"  goal: {row.goal}"] if row.goal else []
            lines += [*row.remarks, f"cores used by other programs: {load_text(figure.foreign_cores)}"]
            found.add_row(name, Text("\n".join(lines)), ("yes" if row.met else "no") if row.goal else "–")
    return found


# ------------------------------------------------------------------------------------------------------ arguments


def _arguments() -> tuple[tuple[str, ...], bool, Settings]:
    """Return the measures to run, whether to keep other results, and the settings."""
    parser = _parser()
    given = vars(parser.parse_args())
    measures = against.MEASURES if given.get("against") else MEASURES
    given.setdefault("only", tuple(measures))
    only, keep, smoke = (given.pop(name) for name in ("only", "keep", "smoke"))
    if unknown := [name for name in only if name not in measures]:
        parser.error(f"--against cannot run {', '.join(unknown)}; known: {', '.join(measures)}")
    if smoke:
        given.setdefault("peers", ())
    base = SMOKE if smoke else Settings(peers=tuple(PEERS))
    return only, keep, replace(base, **given)


def _parser() -> argparse.ArgumentParser:
    """Return the parser. Options are named after the settings and default to those of `Settings` or `SMOKE`."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, argument_default=argparse.SUPPRESS
    )
    parser.add_argument("--only", type=_some_of(MEASURES), metavar="empty-round,startup", help="measures to run")
    parser.add_argument("--list", action=_List, nargs=0, help="print the names of all measures and exit")
    parser.add_argument("--smoke", action="store_true", default=False, help="small sizes, no peers")
    parser.add_argument("--keep", action="store_true", default=False, help="keep other results in the result file")
    parser.add_argument(
        "--peers", type=_some_of(PEERS), metavar="nvflare,flower", help="peers to compare with; '' for none"
    )
    parser.add_argument(
        "--folder", type=lambda text: Path(text).resolve(), help="working folder; the result is FOLDER.json"
    )
    parser.add_argument(
        "--links",
        type=_some_of(high_latency.CASES),
        metavar="cubic,bbr",
        help=f"links (high-latency), of {', '.join(high_latency.CASES)}; '' for all; default the first two",
    )
    parser.add_argument(
        "--releases",
        type=_some_of(dict.fromkeys(placement.RELEASES)),
        metavar="20a10a60,4b6c906c",
        help="releases to compare with (placement), of which the first sets the goal; default 20a10a60",
    )
    parser.add_argument(
        "--against", metavar="REV", help=f"commit to compare with, instead of the peers ({', '.join(against.MEASURES)})"
    )
    kinds = {field.name: field for field in fields(Settings)}
    for name, (kind, example, text) in _OPTIONS.items():
        default = _text((kinds[name].default,) if kind is _job else kinds[name].default)
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=kind, metavar=example, help=f"{text}; default {default}"
        )
    return parser


class _List(argparse.Action):
    def __call__(self, *_: Any) -> None:
        print(*MEASURES, sep="\n")
        sys.exit(0)


def _size(text: str) -> int:
    found = re.fullmatch(r"(\d+(?:\.\d+)?)(GiB|MiB)?", text)
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} is not a size, such as 1GiB, 256MiB or 0")
    return int(float(found[1]) * {"GiB": GIB, "MiB": MIB, None: 1}[found[2]])


def _job(text: str) -> tuple[int, int]:
    size, clients = text.split("x")
    return _size(size), int(clients)


def _grid(text: str) -> tuple[tuple[int, int], ...]:
    return tuple(map(_job, text.split(",")))


def _pair(kind: Callable[[str], int]) -> Callable[[str], tuple[int, int]]:
    def parse(text: str) -> tuple[int, int]:
        first, second = text.split(",")
        return kind(first), kind(second)

    return parse


def _some_of(known: dict[str, Any]) -> Callable[[str], tuple[str, ...]]:
    def parse(text: str) -> tuple[str, ...]:
        given = (name.strip() for name in text.split(","))
        names = tuple(FORMER_NAMES.get(name, name) for name in given if name)
        if unknown := [name for name in names if name not in known]:
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; known: {', '.join(known)}")
        return names

    return parse


def _text(value: Any) -> str:
    """Format a default as on the command line."""
    if isinstance(value, tuple) and value and isinstance(value[0], tuple):
        return ",".join(f"{_text(size)}x{n}" for size, n in value)
    if isinstance(value, tuple):
        return ",".join(map(_text, value))
    return f"{value / GIB:g}GiB" if isinstance(value, int) and value >= MIB else f"{value:g}"


_OPTIONS: dict[str, tuple[Callable[[str], Any], str, str]] = {
    "rounds": (int, "N", "rounds of the job without training (empty-round)"),
    "peer_rounds": (int, "N", "rounds of each peer's job without training (empty-round)"),
    "starts": (int, "N", "starts of each system (startup)"),
    "transfers": (int, "N", "transfers in each direction (transfer)"),
    "model": (_size, "SIZE", "model size (transfer, round, high-latency, disk, traffic, secure-aggregation, profile)"),
    "large": (_size, "SIZE", "size of an additional model, without peers (round, base-model); 0 to skip it"),
    "model_rounds": (int, "N", "rounds of the job with a large model (round, profile)"),
    "grid_rounds": (int, "N", "rounds of each job (memory, scaling)"),
    "peer_model_rounds": (int, "N", "rounds of each peer's job with a large model (round)"),
    "grid": (_grid, "SIZExN,…", "model sizes and numbers of clients (memory)"),
    "sizes": (_pair(_size), "SIZE,SIZE", "model sizes to compare (scaling)"),
    "clients": (_pair(int), "N,N", "numbers of clients to compare (scaling)"),
    "client_model": (_size, "SIZE", "model size for comparing numbers of clients (scaling)"),
    "object": (_size, "SIZE", "object size (large-object)"),
    "cuts": (int, "N", "connection resets (large-object)"),
    "seed": (int, "N", "seed of the connection resets (large-object, high-latency)"),
    "gateway_job": (_job, "SIZExN", "model size and number of sites (gateway)"),
    "remote_job": (_job, "SIZExN", "model size and number of sites (remote-sites)"),
    "far_model": (
        _size,
        "SIZE",
        "model size (deltas-*, server-memory, stalled-sites); far-*, hospital* and --against scale with it",
    ),
    "turns": (int, "N", "runs of each side (deltas-*, --against); 0 for the number that each case has"),
    "buffers": (_size, "SIZE", "largest TCP buffers at all ends (gateway, remote-sites); 0 for Linux's own"),
    "sites": (int, "N", "number of sites (many-sites)"),
    "site_rounds": (int, "N", "rounds (many-sites)"),
    "idle_seconds": (
        float,
        "SECONDS",
        "duration of the idle phase (many-sites) and of training (far-sites; a third in hospital-training)",
    ),
    "example_seeds": (int, "N", "seeds of each example (traffic)"),
    "crowds": (_grid, "SIZExN,…", "model sizes and numbers of sites (aggregators)"),
    "aggregators": (int, "N", "number of aggregators (aggregators)"),
    "masked_values": (int, "N", "parameters of the model whose masking is timed (secure-aggregation)"),
    "simulated_sites": (int, "N", "number of sites (simulation)"),
    "simulated_rounds": (int, "N", "rounds (simulation)"),
    "placed_jobs": (int, "N", "number of jobs (placement)"),
    "listed_jobs": (int, "N", "larger number of jobs (console)"),
    "placements": (int, "N", "runs of each version (placement)"),
}


if __name__ == "__main__":
    sys.exit(main())
