"""A site's part in federated statistics. Its own copy of the job, not the server, says what may leave."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np

from ...api.v1alpha1.workflows.statistics import StatisticsOptions
from ...errors import LocalProtocolError, RemoteProtocolError
from ...model import FLModel, MetaKey
from ...tensors.tree import Block
from ..repeated_rows import find_repeated_rows
from ..sums.member import serve
from ..sums.tasks import TASK_KINDS
from . import histograms, summaries
from .masked.site import Contributor
from .rows import read_rows
from .table_one import answer

if TYPE_CHECKING:
    from ...client.client import Client


def take_part(client: Client, columns: Any, min_count: int) -> None:
    """See `fedjob.send_statistics`."""
    config = client.config
    options = _read_options(config.workflow)
    used = [each.name for each in (*options.features, options.group_by) if each is not None]
    for defect in find_repeated_rows(columns, used):
        client.report_defect(defect)
    if options.is_pooled or config.masking:
        serve(client, TASK_KINDS, lambda: Contributor(config, client.keyring, columns, min_count))
        return
    try:
        summarize = Summarizer(config.workflow, columns, min_count)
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
        self._options = _read_options(workflow)
        self._min_count = max(math.ceil(min_count), self._options.min_count)
        rows = read_rows(columns, self._options)
        self._columns = rows.select_numeric(self._options)
        self._table: answer.Answer | None = None
        if self._options.has_table_one:
            self._table = answer.make_answer(self._options, rows.features, rows.groups, self._min_count)
        self._bins_allowed = workflow["rounds"] > 1
        self._ranges: Any = None  # that this process has answered

    def __call__(self, task: FLModel) -> FLModel:
        """Return the summary that a task asks for. Raises RemoteProtocolError if the job does not allow it."""
        ranges = (task.meta or {}).get("ranges")
        edges = [None] * len(self._columns) if ranges is None else self._edges(ranges)
        found = [summaries.summary(*pair, self._min_count) for pair in zip(self._columns, edges, strict=True)]
        if ranges is not None and self._options.quantiles and (task.meta or {}).get(summaries.WITH_GRIDS):
            pairs = zip(found, self._columns, strict=True)
            found = [summaries.add_grid(each, column.values, self._min_count, len(found)) for each, column in pairs]
        remarks = [{name: value for name, value in vars(said).items() if value} for _, said in found]
        examples = max((n for column in self._columns if (n := len(column.values)) >= self._min_count), default=1)
        meta = {"rows": [row for row, _ in found], "remarks": remarks, MetaKey.NUM_EXAMPLES: examples}
        if ranges is None:
            meta[summaries.CHECKS_DOMINANCE] = True
        if self._min_count > self._options.min_count:
            meta[summaries.MIN_COUNT] = self._min_count
        if self._table is not None:
            meta[MetaKey.NUM_EXAMPLES] = self._table.get("rows", 1)
            if ranges is None:
                meta[answer.KEY] = self._table
        return FLModel(metrics={}, meta=meta)

    def _edges(self, ranges: Any) -> list[Block]:
        # Two histograms whose edges differ slightly would reveal the values between them.
        if not self._bins_allowed or self._ranges not in (None, ranges):
            raise RemoteProtocolError("the server asks for more histograms than the job has")
        if not histograms.are_allowed(ranges, self._options):
            raise RemoteProtocolError(
                "invalid ranges from the server: expected those of spec.workflow.options.features"
            )
        self._ranges = ranges
        return [np.linspace(float(low), float(high), self._options.bins + 1) for low, high in ranges]


def _read_options(workflow: Mapping[str, Any]) -> StatisticsOptions:
    if workflow["type"] != "Statistics":
        raise LocalProtocolError(f"send_statistics(): spec.workflow.type is {workflow['type']}, expected Statistics")
    return StatisticsOptions.model_validate(workflow["options"])
