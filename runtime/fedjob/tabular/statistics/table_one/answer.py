"""What a site sends for Table 1, and the server's check of it.  PURE

An answer has these keys; that of a site with fewer than `minCount` rows is empty.

- rows: number of rows with a group, or of all rows if the job has no groups.
- ungrouped: number of the other rows, which no statistic includes. If it is small, it is 0, and `fewUngrouped` is true.
- sizes: number of rows of each group, or None.
- entries: for each feature, an `Entry` for each group and a last one for the rest of the rows.
- quantiles: only in a job with medians. By a feature's position, a `Grid` or None for each group, and one for all rows.
- rare: only if there are any. By a feature's position, those of the groups that lack an entry because of their values.

Before the server tabulates an answer, `protect` adds the key `missing`: that number for each entry, or None.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import LARGEST, Feature, StatisticsOptions
from ....tensors.tree import Block
from ...small_groups import is_small
from .. import grids
from ..missing import is_evident
from . import suppression

KEY: Final = "table"  # in the meta of a task and of its result
RARE: Final = "rare"
Answer = Mapping[str, Any]


def make_answer(options: StatisticsOptions, columns: Sequence[Block], groups: Block, min_count: int) -> Answer:
    """Return a site's answer.

    columns: for each feature, its numbers or the positions of its categories [n], NaN where missing.
    groups: the position of each row's group [n], NaN where missing; all 0 if the job has no groups.
    """
    members = [groups == at for at in range(len(options.groups) or 1)]
    counts = [int(rows.sum()) for rows in members]
    if sum(counts) < min_count:
        return {}
    sizes = suppression.suppress_counts(counts, min_count)
    shown = [size is not None and bool(options.groups) for size in sizes]  # an entry would reveal a hidden size

    entries = []
    medians = {}
    rare = {}
    for at, (feature, column) in enumerate(zip(options.features, columns, strict=True)):
        by_group = [column[rows & ~np.isnan(column)] for rows in members]
        if feature.categories:
            found = suppression.count_categories(by_group, shown, len(feature.categories), min_count)
        else:
            evident = [is_evident(len(values), rows, min_count) for values, rows in zip(by_group, counts, strict=True)]
            allowed = (np.array(shown) & ~np.array(evident)).tolist()
            found = suppression.compute_moments(by_group, allowed, min_count)
            if withheld := suppression.find_rare_groups(by_group, allowed, min_count):
                rare[str(at)] = withheld
        entries.append(found if options.groups else found[-1:])
        if feature.median:
            samples = zip([*by_group, np.concatenate(by_group)], found, strict=True)
            own = [grids.make_grid(values, min_count) if entry else None for values, entry in samples]
            medians[str(at)] = own if options.groups else own[-1:]
    return {
        "rows": sum(counts),
        **_describe_ungrouped(len(groups) - sum(counts), min_count),
        "sizes": sizes if options.groups else [],
        "entries": entries,
        **({grids.KEY: medians} if medians else {}),
        **({RARE: rare} if rare else {}),
    }


def _describe_ungrouped(count: int, min_count: int) -> dict[str, int]:
    return {"ungrouped": 0, "fewUngrouped": True} if is_small(count, min_count) else {"ungrouped": count}


def protect(answer: Answer, options: StatisticsOptions, min_count: int) -> Answer:
    """Return an answer in which missing values are suppressed like any other cell. min_count: the site's."""
    if not answer:
        return answer
    entries = []
    missing = []
    for at, feature in enumerate(options.features):
        pairs = [_protect_entry(entry, rows, feature, min_count) for entry, rows in list_entries(answer, at)]
        if is_evident(sum(entry[0] for entry, _ in pairs if entry), answer["rows"], min_count):
            pairs = [(None, None)] * len(pairs)
        entries.append([entry for entry, _ in pairs])
        missing.append([count for _, count in pairs])
    return {**answer, **_describe_ungrouped(answer["ungrouped"], min_count), "entries": entries, "missing": missing}


def _protect_entry(entry: Any, rows: int, feature: Feature, min_count: int) -> tuple[Any, int | None]:
    """Return an entry, and its number of missing values unless that is hidden."""
    if entry is None:
        return None, None
    count, *figures = entry
    if not is_small(rows - count, min_count):
        return entry, rows - count
    if feature.categories and None not in figures:
        return [count, *suppression.suppress_beside(figures, rows - count, min_count)], None
    return entry, None


def list_entries(answer: Answer, feature: int) -> list[tuple[Any, int]]:
    """Return a feature's entries, each with its number of rows. The rows of a group without one count for the rest."""
    *of_groups, rest = answer["entries"][feature]
    found = [(entry, size if entry else 0) for entry, size in zip(of_groups, answer["sizes"], strict=True)]
    return [*found, (rest, answer["rows"] - sum(rows for _, rows in found))]


def describe_shape(options: StatisticsOptions) -> dict[str, Any]:
    """Return what `find_problem` needs in a task: the number of groups, and of each feature's categories."""
    return {"groups": len(options.groups), "categories": [len(each.categories or ()) for each in options.features]}


def find_problem(task: Mapping[str, Any], result: Mapping[str, Any]) -> str:
    """Return why no honest site sends this answer, or "". task, result: their meta."""
    if KEY not in task or (answer := result.get(KEY)) == {}:
        return ""
    if not (isinstance(answer, dict) and answer.keys() >= {"rows", "ungrouped", "sizes", "entries"}):
        return "expected the cells of Table 1: call fedjob.send_statistics(columns)"
    min_count, most = task["minCount"], task["maxCount"]
    if not (_is_count(answer["rows"], min_count, most) and answer["rows"] and _is_count(answer["ungrouped"], 1, most)):
        return f"Table 1: expected {min_count} to {most} rows (spec.workflow.maxExamples)"
    groups, categories = task[KEY]["groups"], task[KEY]["categories"]
    if not _is_list(answer["sizes"], groups) or (groups and not _add_up(answer["sizes"], answer["rows"], min_count)):
        return "Table 1: expected sizes of the groups that add up to the number of rows"
    if not _is_list(answer["entries"], len(categories)):
        return "Table 1: expected entries for each feature"
    for at, (entries, count) in enumerate(zip(answer["entries"], categories, strict=True)):
        if not (_is_list(entries, groups + 1) and _are_possible(entries, answer, count, min_count)):
            return f"features[{at}]: expected counts and moments that fit the number of rows"
    if "missing" in answer:
        return "Table 1: expected no numbers of missing values"
    if not _are_grids(answer.get(grids.KEY, {}), groups):
        return "Table 1: expected ascending quantiles for each group"
    if not _are_groups(answer.get(RARE, {}), groups):
        return "Table 1: expected positions of the groups with rare values"
    return ""


def _are_groups(rare: Any, groups: int) -> bool:
    if not (isinstance(rare, dict) and all(isinstance(own, list) for own in rare.values())):
        return False
    return all(type(at) is int and 0 <= at < groups for own in rare.values() for at in own)


def _are_grids(medians: Any, groups: int) -> bool:
    if not (isinstance(medians, dict) and all(_is_list(own, groups + 1) for own in medians.values())):
        return False
    return all(grid is None or grids.is_grid(grid) for own in medians.values() for grid in own)


def _are_possible(entries: Sequence[Any], answer: Answer, categories: int, min_count: int) -> bool:
    """Return whether some rows can have these entries of a feature."""
    *of_groups, rest = entries
    rows_left = answer["rows"]
    for entry, size in zip(of_groups, answer["sizes"], strict=True):
        if entry is None:
            continue
        if size is None or not _is_entry(entry, size, categories, min_count):
            return False
        rows_left -= size
    return rest is None or _is_entry(rest, rows_left, categories, min_count)


def _is_entry(entry: Any, rows: int, categories: int, min_count: int) -> bool:
    if not (_is_list(entry, 1 + (categories or 2)) and _is_count(entry[0], min_count, rows)):
        return False
    count, *figures = entry
    if categories:
        return _add_up(figures, count, min_count)
    if not all(type(figure) in (int, float) for figure in figures):
        return False
    mean, squares = figures
    return bool(abs(mean) <= LARGEST and 0 <= squares <= count * LARGEST**2)


def _add_up(counts: Sequence[Any], total: int, min_count: int) -> bool:
    """Return whether these counts, of which some may be suppressed, can have this total."""
    shown = [count for count in counts if count is not None]
    if not all(_is_count(count, min_count, total) for count in shown):
        return False
    return bool(sum(shown) == total if len(shown) == len(counts) else sum(shown) < total)


def _is_count(value: Any, min_count: int, most: int) -> bool:
    return type(value) is int and (value == 0 or min_count <= value <= most)


def _is_list(value: Any, length: int) -> bool:
    return isinstance(value, list) and len(value) == length
