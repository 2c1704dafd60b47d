"""Draw who uses the cores during one steady FedAvg round. Usage: python benchmarks/timeline.py CHART.svg [MiB]"""

from __future__ import annotations

import os
import sys
from itertools import pairwise
from pathlib import Path

import numpy as np
import ours
from figure import MIB
from folders import BUILD

SITES, ROUNDS = 2, 6
_STEP_SECONDS = 0.2
_STEPS = {"receive": ("receiving", "received"), "train": ("received", "sending"), "send": ("sending", "sent")}
_COLOURS = {"server": "#2563eb", "client": "#c9a66b", "receive": "#0e9f6e", "train": "#9aa3af", "send": "#9333ea"}
_LEFT, _WIDTH, _CORE, _ROW = 70, 700, 70, 22  # pixels


def main() -> None:
    """Run the job, write the chart, and print each step of time."""
    size = int(sys.argv[2]) * MIB if sys.argv[2:] else 1024 * MIB
    run = ours.run(BUILD / "timeline", ours.large(size, SITES, ROUNDS, library="torch"))
    number = ROUNDS - 2
    begin, end = (min(m.seconds for m in run.marks.of("receiving") if m.round == n) for n in (number, number + 1))
    times = np.linspace(begin, end, round((end - begin) / _STEP_SECONDS) + 1)
    cores = {role: _count_busy_cores(run, role, times) for role in ("server", "client")}
    steps = _list_steps(run, number, begin)
    Path(sys.argv[1]).write_text(_draw(times - begin, cores, steps), encoding="utf-8")

    for at, server, client in zip(times - begin, *cores.values(), strict=False):
        doing = [f"{site} {step}" for site, step, first, last in steps if first <= at < last]
        print(f"{at:5.1f} s  server {server:.2f}  sites {client:.2f}  {', '.join(doing)}")
    idle = 1 - float(np.mean(sum(cores.values()))) / len(os.sched_getaffinity(0))
    print(f"the round took {end - begin:.1f} s, and the job left {idle:.0%} of the cores unused")


def _count_busy_cores(run: ours.OurRun, role: str, times: np.ndarray) -> np.ndarray:
    used = np.zeros(len(times))
    for pid in run.usage.pids(role):
        samples = run.usage.samples[pid]
        used += np.interp(times, [s.seconds for s in samples], [s.user + s.system for s in samples]) if samples else 0
    return np.diff(used) / np.diff(times)


def _list_steps(run: ours.OurRun, number: int, begin: float) -> list[tuple[str, str, float, float]]:
    """Return each step of each site in a round, with its first and last second."""
    steps = []
    for step, events in _STEPS.items():
        first, last = map(run.marks.at, events)
        for key in (key for key in sorted(first) if key[1] == number):
            steps.append((key[0], step, first[key].seconds - begin, last[key].seconds - begin))
    return steps


def _draw(times: np.ndarray, cores: dict[str, np.ndarray], steps: list[tuple[str, str, float, float]]) -> str:
    def draw_box(first: float, last: float, top: float, height: float, colour: str) -> str:
        x, width = _LEFT + first / times[-1] * _WIDTH, (last - first) / times[-1] * _WIDTH
        return f'<rect x="{x:.1f}" y="{top:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{colour}"/>'

    def draw_text(x: float, y: float, text: str, colour: str = "#14181d") -> str:
        return f'<text x="{x:.0f}" y="{y:.0f}" fill="{colour}">{text}</text>'

    count = len(os.sched_getaffinity(0))
    floor = 30 + count * _CORE
    shapes = [draw_box(0, times[-1], 30, count * _CORE, "#eceff3"), draw_text(5, floor - 5, f"{count} cores")]
    for index, (first, last) in enumerate(pairwise(times)):
        top = float(floor)
        for role, busy in cores.items():
            top -= busy[index] * _CORE
            shapes.append(draw_box(first, last, top, busy[index] * _CORE, _COLOURS[role]))
    sites = sorted({site for site, *_ in steps})
    shapes += [draw_text(5, floor + 22 + row * _ROW, site) for row, site in enumerate(sites)]
    shapes += [draw_box(*span, floor + 8 + sites.index(site) * _ROW, 18, _COLOURS[step]) for site, step, *span in steps]
    bottom = floor + 24 + len(sites) * _ROW
    shapes += [draw_text(_LEFT + s / times[-1] * _WIDTH, bottom, f"{s} s") for s in range(int(times[-1]) + 1)]
    shapes += [
        draw_text(_LEFT + 90 * at, 18, f"■ {name}", colour) for at, (name, colour) in enumerate(_COLOURS.items())
    ]
    size = f'width="{_LEFT + _WIDTH + 30}" height="{bottom + 10}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *shapes, "</svg>\n"])


if __name__ == "__main__":
    main()
