"""Write a result into the pages of figures, between their markers, and draw its chart.

Usage: python benchmarks/page.py build/bench.json [-]. With `-`, print the tables instead.
The result becomes benchmarks/recorded.json, with which a test compares the pages. Benchmarks that it lacks keep
their recorded figures, if those are from a machine with as many cores.
"""

from __future__ import annotations

import json
import re
import statistics
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import plot
from folders import ROOT

PAGES = (ROOT / "docs/reference/benchmarks.md", ROOT / "README.md")
PICTURE, RECORDED = ROOT / "docs/images/benchmarks.svg", ROOT / "benchmarks/recorded.json"
SUBJECTS = (
    "transfer", "round", "empty-round", "startup", "memory", "large-object", "scaling", "many-sites",
    "secure-aggregation",
)  # fmt: skip
_HOSPITAL = ("hospital", "hospital-training")
_FAR = ("far-round", "far-buffers", "far-sites")
_DELTAS = ("deltas-slow", "deltas-float32", "deltas-far-slow", "deltas-far")
# The measures of each block that is not named after its only one.
_SOURCES = {
    "machine": (),
    "headline": (),  # this table and the next two name the setup of each row
    "hospital": (),
    "far-round": (),
    "comparison": ("round", "empty-round", "startup"),
    "round": ("round", "scaling"),
    "deltas": _DELTAS,
    "gateway": ("gateway", "remote-sites"),
    "secure-sums": ("secure-aggregation",),
    "masked-jobs": ("secure-aggregation",),
}
_PEERS = ("nvflare", "flower")
_BLOCK = re.compile(r"(<!-- benchmarks/page\.py: ([a-z-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
_WEIGHTS = {
    "copied": "`receive()`, then `load_state_dict`",
    "dropped": "`receive()`, `load_state_dict`, then `del received`",
    "into": "`receive(into=model)`",
}
_SUMS = {
    "fedjob": plot.OURS,
    "fedjob-dithered": f"{plot.OURS}, dithered",
    "flower": "Flower, default ranges",
    "flower-tuned": "Flower, tuned",
}
_SIMULATORS = {
    "fedjob": plot.OURS,
    "fedjob-in-process": f"{plot.OURS} `--debug`",
    "flower": "Flower, 2 CPUs a client (default)",
    "flower-tuned": "Flower, 1 CPU a client",
}
_LINKS = {"default-buffers": "No loss", "lossy-default-buffers": "Lossy"}
_ABSENT = "No result is recorded."


def write(result: dict[str, Any]) -> None:
    """Replace the tables and the chart of the pages, and the recorded result."""
    for page in PAGES:
        page.write_text(filled(page.read_text(encoding="utf-8"), result), encoding="utf-8")
    plot.draw(result, PICTURE)
    RECORDED.write_text(json.dumps(result, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def completed(result: dict[str, Any], recorded: dict[str, Any]) -> dict[str, Any]:
    """Return a result with the recorded figures in place of those that are absent, skipped or failed.

    Each figure keeps its processor and versions. The machine is that of `round`, which the chart shows.
    """
    taken = _list_figures(result)
    if result["machine"]["cores"] != recorded["machine"]["cores"]:
        return {**taken, "machine": result["machine"]}
    machine = result["machine"] if "round" in taken else recorded["machine"]
    return {**_list_figures(recorded), **taken, "machine": machine}


def _list_figures(result: dict[str, Any]) -> dict[str, Any]:
    return {name: figure for name, figure in result.items() if figure.get("detail")}


def filled(text: str, result: dict[str, Any]) -> str:
    """Return a page with the figures of a result between its markers."""
    return _BLOCK.sub(lambda found: f"{found[1]}\n{_write_block(found[2], result)}\n\n{found[3]}", text)


def _write_block(name: str, result: dict[str, Any]) -> str:
    figures = _select(result, _SOURCES.get(name, (name,)))
    setups = _name_setups({f"`{measure}`": figure for measure, figure in figures.items()}, "Benchmark")
    return "\n\n".join([_BLOCKS[name](result), *setups])


def _name_setups(figures: dict[str, dict[str, Any]], noun: str) -> list[str]:
    """Return a paragraph with the processor and the versions of each figure, if there is one.

    figures: by their labels. noun: what those name, such as "Row".
    """
    groups = _group_by_setup(figures)
    sentences = []
    for setup, labels in groups:
        versions = ", ".join(f"{name} {version}" for name, version in setup.items() if name != "processor")
        subject = "Measured" if len(groups) == 1 else f"{noun}{'s' * (len(labels) > 1)} {', '.join(labels)}: measured"
        sentences.append(f"{subject} on {setup['processor']} with {versions}.")
    return ["\n".join(sentences)] if sentences else []


def _group_by_setup(figures: dict[str, dict[str, Any]]) -> list[tuple[dict[str, str], list[str]]]:
    """Return each setup with the labels of its figures. Figures share one unless a processor or version differs."""
    groups: list[tuple[dict[str, str], list[str]]] = []
    for label, figure in figures.items():
        own = {"processor": figure["processor"], **figure["versions"]}
        for setup, labels in groups:
            if setup | own == own | setup:
                setup.update(own)
                labels.append(label)
                break
        else:
            groups.append((own, [label]))
    return groups


def _name_setups_of_rows(figures: Iterable[dict[str, Any]]) -> list[str]:
    """Return a paragraph with the processor and the versions of a table that has a row for each figure."""
    return _name_setups({str(number): figure for number, figure in enumerate(figures, 1)}, "Row")


def _select(result: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    """Return the figures of those measures that have been recorded."""
    return {name: result[name] for name in names if result.get(name, {}).get("detail")}


def _machine(result: dict[str, Any]) -> str:
    machine = result["machine"]
    return (
        f"{machine['processor']}, {machine['cores']} cores, {machine['memory_gib']} GiB, {machine['system']}; "
        f"Python {machine['python']}, grpcio {machine['grpcio']}, NumPy {machine['numpy']}."
    )


def _comparison(result: dict[str, Any]) -> str:
    round_, start = result["round"], result["startup"]
    systems = [plot.OURS, *round_["peers"]]
    rows = {label: {bar.system: bar.text for bar in bars} for label, bars in plot.round_times(result)}
    rows["Start-up, to the first model at a client"] = {
        system: f"{plot.rounded(seconds)} s"
        for system, seconds in {plot.OURS: start["value"], **start["peers"]}.items()
    }
    for label, roles in (("aggregating process", plot.AGGREGATING), ("training processes", plot.TRAINING)):
        bars = plot.peaks(round_["detail"], roles)
        rows[f"Memory of the {label}, {round_['detail']['size']} model"] = {bar.system: bar.text for bar in bars}
    lines = ([label, *(row.get(system, "") for system in systems)] for label, row in rows.items())
    head = ["", *(plot.NAMES.get(system, system) for system in systems)]
    return "\n\n".join([_table(head, lines), *_list_notes([round_])])


def _list_notes(figures: Iterable[dict[str, Any]]) -> list[str]:
    """Return a sentence for each run of a peer that failed, or that needs a caveat."""
    sentences = []
    for figure in figures:
        notes = [(name, note) for name, run in figure["detail"]["peers"].items() for note in run["notes"]]
        notes += [(name, "failed") for name in figure["detail"]["failed"]]
        sentences += [f"{plot.NAMES[name]} ({figure['title']}): {note}." for name, note in notes]
    return sentences


def _compare_times(figure: dict[str, Any]) -> list[str]:
    """Return the cells with the round times of fedjob and of each peer."""
    ratios = figure["detail"]["ratios"]
    cells = {peer: _format_round(figure["peers"][peer], figure, ratio) for peer, ratio in ratios.items()}
    return [_format_round(figure["value"], figure), *(cells.get(peer, "not measured") for peer in _PEERS)]


def _format_round(seconds: float, figure: dict[str, Any], ratio: float = 0.0) -> str:
    """Format the time of a round, with its ratio to fedjob's, and with the utilization if the sites train."""
    text = f"{plot.rounded(seconds)} s"
    if ratio:
        text += f" ({ratio:.1f} ×)"
    if training_seconds := figure["detail"].get("training_seconds"):
        text += f", {training_seconds / seconds:.0%}"
    return text


def _list_variants(figure: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the figure of a job on an emulated link, and then its figure with overlap, each by its conditions."""
    conditions = "{job}, {link}, {buffers}".format_map(figure["detail"])
    variants = {conditions: figure}
    for overlapping in figure["further"]:
        variants[f"{conditions}, with overlap"] = figure | overlapping
    return variants


def _headline(result: dict[str, Any]) -> str:
    figures = {}
    for figure in _select(result, _HOSPITAL + _FAR).values():
        conditions, variant = _list_variants(figure).popitem()  # with overlap, if the sites train
        figures[f"Round, {conditions}"] = variant
    figures["Round, {size}, {clients} sites, loopback".format_map(result["round"]["detail"])] = result["round"]
    rows = [[label, *_compare_times(figure)] for label, figure in figures.items()]

    simulation = result.get("simulation", {}).get("detail")
    if simulation and "flower-tuned" in simulation["runs"]:
        ours, flower = (f"{simulation['runs'][name]['seconds']:.1f} s" for name in ("fedjob", "flower-tuned"))
        label = "Simulation on MNIST, {sites} sites, {rounds} rounds".format_map(simulation)
        rows.append([label, ours, "not measured", flower])
        figures[label] = result["simulation"]
    table = _table(["", plot.OURS, *(plot.NAMES[peer] for peer in _PEERS)], rows)
    return "\n\n".join([table, *_name_setups_of_rows(figures.values())])


def _far_round(result: dict[str, Any], names: Sequence[str] = _FAR) -> str:
    if not (figures := _select(result, names).values()):
        return _ABSENT
    variants = {conditions: variant for figure in figures for conditions, variant in _list_variants(figure).items()}
    rows = []
    for conditions, variant in variants.items():
        detail = variant["detail"]
        plain = _format_round(detail["plain_seconds"], variant) if "plain_seconds" in detail else ""
        rows.append([conditions, detail["compared_rounds"], plain, *_compare_times(variant)])
    head = ["Job", "Rounds", f"{plot.OURS} without deltas", plot.OURS, *(plot.NAMES[peer] for peer in _PEERS)]
    return "\n\n".join([_table(head, rows), *_list_notes(figures), *_name_setups_of_rows(variants.values())])


def _high_latency(result: dict[str, Any]) -> str:
    if not (detail := result.get("high-latency", {}).get("detail")):
        return _ABSENT
    ways = ("first download", "first upload", "second download", "second upload")
    rows = [
        [_LINKS.get(name, f"`{name}`"), link["size"], *(_share(link["transfers"][way]) for way in ways),
         f"{_share(link['raw'])}, {link['raw']['size']}" if "raw" in link else ""]
        for name, link in detail["links"].items()
    ]  # fmt: skip
    return _table(["Link", "Object", *map(str.capitalize, ways), "One Python TLS socket"], rows)


def _gateway(result: dict[str, Any]) -> str:
    rows = [
        [d["sites"], d["size"], d["buffers"], _share(d["upload"]), _share(d["download"]), f"{d['server_peak_mib']:,.0f} MiB"]
        for name in ("gateway", "remote-sites") if (d := result.get(name, {}).get("detail"))
    ]  # fmt: skip
    return (
        _table(["Sites", "Model", "TCP buffers", "Uploads", "Downloads", "Server's memory"], rows) if rows else _ABSENT
    )


def _deltas(result: dict[str, Any]) -> str:
    rows = []
    for figure in _select(result, _DELTAS).values():
        detail = figure["detail"]
        share = statistics.median(run["share"] for run in detail["runs"]["deltas"])
        speed_ups = ", ".join(f"{speed_up:.2f}" for speed_up in detail["speed_ups"])
        rows.append([detail["link"], detail["job"], detail["weights"], f"{share:.0%}", speed_ups])
    return _table(["Link", "Job", "Weights", "Bytes sent", "Speed-up in each run"], rows) if rows else _ABSENT


def _server_memory(result: dict[str, Any]) -> str:
    if not (figure := _select(result, ["server-memory"]).get("server-memory")):
        return _ABSENT
    rows = [[row["detail"]["link"], f"{row['value']:.0f} MiB"] for row in (figure, *figure["further"])]
    return _table(["{job}, {weights}".format_map(figure["detail"]), "Server's peak"], rows)


def _stalled_sites(result: dict[str, Any]) -> str:
    if not (detail := result.get("stalled-sites", {}).get("detail")):
        return _ABSENT
    seconds = detail["seconds"]
    ratio = max(seconds["at once"], seconds["stalled"]) / seconds["usual"]
    return f"Beside eight stalled sites, a download of {detail['size']} takes up to {ratio:.2f} times as long."


def _base_model(result: dict[str, Any]) -> str:
    if not (detail := result.get("base-model", {}).get("detail")):
        return _ABSENT
    seconds = [f"{detail['seconds'][what]['median']:.1f} s" for what in ("base", "model")]
    peaks = [f"{detail['peak_mib'][end]:.0f} MiB" for end in ("site", "server")]
    heads = ["Size", "Base model", "Global model", "Site's memory", "Server's memory"]
    return _table(heads, [[detail["size"], *seconds, *peaks]])


def _relay(result: dict[str, Any]) -> str:
    found = result.get("relay", {}).get("detail")
    if not found:
        return _ABSENT
    ratios = " and ".join(f"{found[link]['ratio']:.2f} over {found[link]['link']}" for link in ("near", "far"))
    return f"The relay of a site on one machine multiplies the time of a round with {found['size']} by {ratios}."


def _console(result: dict[str, Any]) -> str:
    found = result.get("console", {}).get("detail")
    if not found:
        return _ABSENT
    times = found["milliseconds"].items()
    rows = [[page, f"{few:.0f} ms", f"{many:.0f} ms", f"{many / few:.2f}"] for page, (few, many) in times]
    return _table(["Page", *(f"{count:,} jobs" for count in found["jobs"]), "Ratio"], rows)


def _share(transfer: dict[str, float]) -> str:
    return f"{transfer['share']:.0%}"


def _disk(result: dict[str, Any]) -> str:
    if not (detail := result.get("disk", {}).get("detail")):
        return _ABSENT
    rows = ([name, f"{models:.2f} × the model"] for name, models in detail["models"].items())
    return _table([f"{detail['size']} bfloat16 model", "Peak of the server's files"], rows)


def _round(result: dict[str, Any]) -> str:
    detail, scaling = result["round"]["detail"], result["scaling"]["detail"]
    by_sites = {f"{sites} sites": seconds for sites, seconds in scaling["seconds_per_client"].items()}
    comparisons = {
        "Seconds": detail["seconds_by_dtype"],
        "Seconds per GiB": scaling["seconds_per_gib"],
        f"Seconds per site, {scaling['per_client_model']} model": by_sites,
    }
    rows = []
    for measure, cases in comparisons.items():
        (first, first_seconds), *others = cases.items()
        rows += [[measure, f"{case} against {first}", f"{seconds / first_seconds:.2f}"] for case, seconds in others]
    table = _table(["Measure", "Jobs", "Ratio"], rows)
    sites, seconds = [*by_sites.items()][-1]
    job = f"{sites} and a {scaling['per_client_model']} model"
    return f"{table}\n\nWith {job}, a round takes {plot.rounded(seconds)} s per site."


def _many_sites(result: dict[str, Any]) -> str:
    detail = result["many-sites"]["detail"]
    rows = [
        [name, f"{w['rounds_per_second']:.1f}", f"{w['updates_per_round']:g}", f"{w['server_cpu_ms_per_round']:.0f} ms"]
        for name, w in detail["workflows"].items()
    ]
    head = [f"{detail['sites']} sites, 10 KB model", "Rounds per second", "Updates per round", "Server CPU per round"]
    return (
        f"{_table(head, rows)}\n\nThe server holds {detail['server_peak_anonymous_mib']:.0f} MiB and each client "
        f"{detail['client_peak_anonymous_mib_mean']:.0f} MiB. While it waits for the last site, the server uses "
        f"{detail['idle_cpu_percent_of_a_core']['server']:.1f} % of a core."
    )


def _simulation(result: dict[str, Any]) -> str:
    if not (detail := result.get("simulation", {}).get("detail")):
        return _ABSENT
    rows = [
        [_SIMULATORS[name], *(f"{plot.rounded(run[key])} s" for key in ("seconds", "first_round_seconds", "later_round_seconds")),
         f"{sum(run['cpu_seconds'].values()):.0f} s", f"{sum(run['peak_mib'].values()):,.0f} MiB", f"{run['accuracy']:.3f}"]
        for name, run in detail["runs"].items()
    ]  # fmt: skip
    job = f"{detail['sites']} sites, {detail['rounds']} rounds"
    return _table([job, "Total", "Start and round 1", "Later round", "CPU", "Peak PSS", "Accuracy"], rows)


def _boosted_trees(result: dict[str, Any]) -> str:
    if not (detail := result.get("boosted-trees", {}).get("detail")):
        return _ABSENT
    rows = [
        [f"{size['rows']:,} rows", *(f"{size[name]['median']:.1f} s" for name in ("fedjob", "masked", "xgboost")),
         f"{size['ratio']['median']:.1f}", " and ".join(f"{loss:.4f}" for loss in size["loss"].values())]
        for size in detail["sizes"]
    ]  # fmt: skip
    head = [plot.OURS, "With masks", "XGBoost", f"{plot.OURS} / XGBoost", "Their training losses"]
    return _table([f"{detail['rounds']} trees, 30 features", *head], rows)


def _boosted_trees_link(result: dict[str, Any]) -> str:
    if not (figure := _select(result, ["boosted-trees-link"]).get("boosted-trees-link")):
        return _ABSENT
    costs = (figure, *figure["further"])
    rows = [[cost["title"].partition(": ")[0], f"{cost['value']:.2f} {cost['unit']}"] for cost in costs]
    return _table([figure["title"].partition(": ")[2], plot.OURS], rows)


def _regression(result: dict[str, Any]) -> str:
    if not (figure := _select(result, ["regression"]).get("regression")):
        return _ABSENT
    rows = [[fit["title"].partition(": ")[2], f"{fit['value']:.2f} s"] for fit in (figure, *figure["further"])]
    return _table(["Model", figure["title"].partition(": ")[0]], rows)


def _tables(result: dict[str, Any]) -> str:
    if not (detail := result.get("tables", {}).get("detail")):
        return _ABSENT
    rows = []
    for file in detail["files"]:
        costs = [f"{seconds:.2f} s, {file['mib'][reader]:.0f} MiB" for reader, seconds in file["seconds"].items()]
        rows.append([file["dialect"], *costs])
    head = ["pandas", "`read_table`", "With a schema"]
    return _table([f"{detail['rows']:,} rows", *head], rows)


def _queries(result: dict[str, Any]) -> str:
    if not (detail := result.get("queries", {}).get("detail")):
        return _ABSENT
    rows = []
    for server in detail["servers"]:
        costs = [f"{seconds:.0f} s, {server['mib'][reader]:,.0f} MiB" for reader, seconds in server["seconds"].items()]
        rows.append([server["database"], *costs, f"{server['ratio']:.2f}"])
    return _table([f"{detail['rows']:,} rows", "pandas", plot.OURS, "Ratio of times"], rows)


def _scores(result: dict[str, Any]) -> str:
    if not (detail := result.get("scores", {}).get("detail")):
        return _ABSENT
    rows = []
    for size in detail["sizes"]:
        seconds = [f"{each:.2f} s" for each in size["seconds"].values()]
        sent = [f"{size[name] / 1024:,.0f} KiB" for name in ("bytes", "masked_bytes")]
        rows.append([f"{size['rows']:,} rows at each", *seconds, *sent])
    head = [plot.OURS, "scikit-learn", "A site sends", "With masks"]
    return _table([f"{detail['labels']} labels, {detail['sites']} sites", *head], rows)


def _placement(result: dict[str, Any]) -> str:
    if not (detail := result.get("placement", {}).get("detail")):
        return _ABSENT
    runs = sorted(detail["runs"]["this version"], key=lambda each: each["seconds"])
    run = runs[len(runs) // 2]
    cpu = [f"{run['cpu_seconds'][process]:.0f} s" for process in ("operator", "kube-apiserver", "etcd")]
    row = [f"{detail['jobs']:,}", f"{run['seconds']:.0f} s", *cpu, f"{run['peak_mib']['operator']} MiB"]
    head = ["Placed after", "Operator's CPU", "API server's CPU", "etcd's CPU", "Operator's memory"]
    return _table(["Jobs of 4 sites", *head], [row])


def _transfer(result: dict[str, Any]) -> str:
    detail = result["transfer"]["detail"]
    rates = detail["gib_per_second"]
    rows = [
        [f"`{way}`", *(f"{rates[what]:.2f}" for what in (way, f"bare gRPC, {way}", "raw TLS, kept"))]
        for way in ("receive", "send")
    ]
    return _table([f"GiB/s, {detail['size']} model", "fedjob", "Bare gRPC", "Python TLS socket"], rows)


def _large_object(result: dict[str, Any]) -> str:
    detail = result["large-object"]["detail"]
    rows = [
        [f"`{t['way']}`", t["cuts"], f"{t['gib_per_second']:.2f}", f"{max(t['peak_mib'].values()):.0f} MiB",
         f"{t['again_max_mib']:.0f} MiB", "yes" if t["digests_right"] else "no"]
        for t in detail["transfers"]
    ]  # fmt: skip
    head = [f"{detail['size']} object", "Resets", "GiB/s", "Resident memory", "Most resent per reset", "Intact"]
    return _table(head, rows)


def _memory(result: dict[str, Any]) -> str:
    detail = result["memory"]["detail"]
    compared = result["round"]["detail"]  # the comparison shows that job's server
    jobs = [r for r in detail["combinations"] if (r["size"], r["clients"]) != (compared["size"], compared["clients"])]
    rows = [[f"Server, {r['clients']} sites", r["size"], f"{r['server_peak_mib']:,.0f} MiB"] for r in jobs]
    rows += [[f"Client, {_WEIGHTS[c['weights']]}", c["size"], f"{c['peak_mib']:,.0f} MiB"] for c in detail["clients"]]
    return _table(["Process", "Model", "Peak"], rows)


def _secure_sums(result: dict[str, Any]) -> str:
    detail = result["secure-aggregation"]["detail"]
    rows = [
        [_SUMS[name], _ranged(s["seconds"]), f"{s['bytes_per_number']:g}", f"{s['relative_error']:.1e}"]
        for name, s in detail["sums"].items()
    ]  # fmt: skip
    size = f"{detail['values'] / 1e6:g} M parameters, {detail['sites']} sites"
    return _table([size, "CPU seconds", "Bytes per number", "Relative error"], rows)


def _masked_jobs(result: dict[str, Any]) -> str:
    detail, jobs = result["secure-aggregation"]["detail"], ("plain", "masked")
    cpu, memory = detail["round"], detail["memory"]
    small = f"{detail['values'] / 1e6:g} M parameters, {detail['sites']} sites"
    rows = [[f"CPU seconds of a round, {small}", *(_ranged(cpu[job]) for job in jobs)]]
    labels = {"server_mib": "Server's memory", "site_mib": "A site's memory", "site_disk_mib": "A site's stored update"}
    rows += [
        [f"{label}, {memory['size']} model, {memory['sites']} sites", *(f"{memory[job][key]:,.0f} MiB" for job in jobs)]
        for key, label in labels.items()
    ]
    return _table(["FedAvg", "Plain `Diff`", "`Masks`"], rows)


def _ranged(spread: dict[str, float]) -> str:
    return "{median:.2f} ({min:.2f} to {max:.2f})".format_map(spread)


def _table(head: Sequence[str], rows: Iterable[Sequence[Any]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join("| " + " | ".join(str(cell).replace("|", "\\|") for cell in line) + " |" for line in lines)


_BLOCKS: dict[str, Callable[[dict[str, Any]], str]] = {
    "machine": _machine, "comparison": _comparison, "round": _round, "many-sites": _many_sites, "transfer": _transfer,
    "large-object": _large_object, "memory": _memory, "secure-sums": _secure_sums, "masked-jobs": _masked_jobs,
    "simulation": _simulation, "boosted-trees": _boosted_trees, "headline": _headline,
    "hospital": partial(_far_round, names=_HOSPITAL), "far-round": _far_round, "high-latency": _high_latency,
    "gateway": _gateway, "relay": _relay, "disk": _disk, "tables": _tables, "queries": _queries,
    "placement": _placement, "console": _console,
    "deltas": _deltas, "stalled-sites": _stalled_sites, "base-model": _base_model, "scores": _scores,
    "server-memory": _server_memory, "boosted-trees-link": _boosted_trees_link, "regression": _regression,
}  # fmt: skip


if __name__ == "__main__":
    told = completed(*(json.loads(path.read_text(encoding="utf-8")) for path in (Path(sys.argv[1]), RECORDED)))
    if lacking := [name for name in SUBJECTS if "detail" not in told.get(name, {})]:
        sys.exit(f"{sys.argv[1]} lacks figures; add them with: make bench ONLY={','.join(lacking)} ARGS=--keep")
    if sys.argv[2:] == ["-"]:
        print(*(_write_block(name, told) for name in _BLOCKS), sep="\n\n")
    else:
        write(told)
