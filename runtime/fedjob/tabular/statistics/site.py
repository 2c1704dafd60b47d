"""A site's part in federated statistics. Its own copy of the job, not the server, says what may leave."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np

from ...api.v1alpha1.workflows.statistics import StatisticsOptions
from ...errors import LocalProtocolError, RemoteProtocolError
from ...model import FLModel, MetaKey
from ...tensors.tree import Block
from ..columns import drop_missing, read, read_categories, read_numbers
from . import summaries
from .table_one import answer

if TYPE_CHECKING:
    from ...client.client import Client


def take_part(client: Client, columns: Any, min_count: int) -> None:
    """See `fedjob.send_statistics`."""
    try:
        summarize = Summarizer(client.config.workflow, columns, min_count)
    except ValueError as e:
        # A script that ended now would be restarted, only to read the same column again.
        while client.receive() is not None:
            client.skip(str(e))
        raise
    while (task := client.receive()) is not None:
        client.send(summarize(task))


class Summarizer:
    """Returns the result of each task, as a client of `fedjob.testing.run` does.

    workflow: as in the job file. Other arguments and errors: see `fedjob.send_statistics`.
    """

    def __init__(self, workflow: Mapping[str, Any], columns: Any, min_count: int = 0) -> None:
        if workflow["type"] != "Statistics":
            raise LocalProtocolError(
                f"send_statistics(): spec.workflow.type is {workflow['type']}, expected Statistics"
            )
        self._options = StatisticsOptions.model_validate(workflow["options"])
        self._min_count = max(min_count, self._options.min_count)
        self._table: answer.Answer | None = None
        if self._options.has_table_one:
            self._columns, self._table = _read_table_one(columns, self._options, self._min_count)
        else:
            self._columns = [read(columns, feature.name) for feature in self._options.features]
        self._bins_allowed = workflow["rounds"] > 1
        self._ranges: Any = None  # that this process has answered

    def __call__(self, task: FLModel) -> FLModel:
        """Return the summary that a task asks for. Raises RemoteProtocolError if the job does not allow it."""
        ranges = (task.meta or {}).get("ranges")
        edges = [None] * len(self._columns) if ranges is None else self._edges(ranges)
        found = [summaries.summary(*pair, self._min_count) for pair in zip(self._columns, edges, strict=True)]
        remarks = [{name: value for name, value in vars(said).items() if value} for _, said in found]
        examples = max((n for column in self._columns if (n := len(column.values)) >= self._min_count), default=1)
        meta = {"rows": [row for row, _ in found], "remarks": remarks, MetaKey.NUM_EXAMPLES: examples}
        if self._table is not None:
            meta[MetaKey.NUM_EXAMPLES] = self._table.get("rows", 1)
            if ranges is None:
                meta[answer.KEY] = self._table
        return FLModel(metrics={}, meta=meta)

    def _edges(self, ranges: Any) -> list[Block]:
        # Two histograms whose edges differ slightly would reveal the values between them.
        if not self._bins_allowed or self._ranges not in (None, ranges):
            raise RemoteProtocolError("the server asks for more histograms than the job has")
        self._ranges, found = ranges, []
        try:
            for feature, (low, high) in zip(self._options.numeric_features, ranges, strict=True):
                if not (0 <= high - low < np.inf and (feature.low, feature.high) in ((None, None), (low, high))):
                    raise ValueError(f"that of {feature.name}")
                found.append(np.linspace(float(low), float(high), self._options.bins + 1))
        except (TypeError, ValueError, OverflowError) as e:
            raise RemoteProtocolError(f"invalid ranges from the server: {e}") from e
        return found


def _read_table_one(
    table: Any, options: StatisticsOptions, min_count: int
) -> tuple[list[summaries.Column], answer.Answer]:
    """Return the numeric features and the answer for Table 1. Raises ValueError."""
    values, units = {}, {}
    for feature in options.features:
        if feature.categories:
            values[feature.name] = read_categories(table, feature.name, feature.categories, "features")
        else:
            values[feature.name], units[feature.name] = read_numbers(table, feature.name)
    if group_by := options.group_by:
        values[group_by.name] = read_categories(table, group_by.name, group_by.categories, "groupBy")

    values = _align(values)
    features = [values[feature.name] for feature in options.features]
    groups = values[group_by.name] if group_by else np.zeros(len(features[0]))
    # If the overall moments included the rows without a group, subtracting the groups would reveal these rows.
    numeric = [drop_missing(values[name][~np.isnan(groups)], unit) for name, unit in units.items()]
    return numeric, answer.make_answer(options, features, groups, min_count)


def _align(columns: Mapping[str, Block]) -> dict[str, Block]:
    """Return columns of one length. An empty one, which the site does not have, is missing in every row."""
    longest = max(columns, key=lambda name: len(columns[name]))
    rows = len(columns[longest])
    for name, values in columns.items():
        if 0 < len(values) < rows:
            fix = "Table 1 needs one value of each for every row, with None or NaN where it is missing"
            raise ValueError(f"send_statistics(): the columns {name!r} and {longest!r} differ in length; {fix}")
    return {name: values if len(values) else np.full(rows, np.nan) for name, values in columns.items()}
