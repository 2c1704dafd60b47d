"""Datasets that serve a record more than once, and some that only have equal or related records."""

import logging

import numpy as np
import pytest
import torch
from torch.utils.data import ConcatDataset, Dataset, StackDataset, Subset, TensorDataset, random_split

from fedjob.api import Privacy
from harness.private_training import Job, records

pytestmark = [pytest.mark.integration, pytest.mark.security]

PATIENTS = records()
INPUTS, LABELS = PATIENTS.tensors


class Files(Dataset):
    """Returns new tensors at each access, as if it read files."""

    def __len__(self):
        return 40

    def __getitem__(self, row):
        return INPUTS[row].clone(), int(LABELS[row])


class Wrapper(Dataset):
    """Serves rows of another dataset, changed by a function of the input and the wrapper's own row."""

    def __init__(self, inner, rows, change=lambda x, _: x + torch.randn(4)):
        self.inner, self.rows, self.change = inner, rows, change

    def __len__(self):
        return len(self.rows)

    def __getitem__(self, row):
        x, y = self.inner[self.rows[row]]
        return self.change(x, row), y


class Cycle:
    """Goes through arrays several times."""

    def __len__(self):
        return 50

    def __getitem__(self, row):
        return {"x": INPUTS.numpy()[row % 40], "y": LABELS[row % 40]}


FILES = Files()
MISSING = torch.zeros(4)
ROWS = list(PATIENTS)
RNG = np.random.default_rng(0)
OVERSAMPLED = [*range(40), *RNG.choice(np.flatnonzero(LABELS), 12)]
BLANKS = INPUTS.clone()
BLANKS[:3, :2] = BLANKS[3:6, 2:] = 0
SYMPTOMS = torch.from_numpy(RNG.integers(0, 3, (200, 4))).float()
MIXING = torch.from_numpy(RNG.normal(size=(4, 4))).float()
REPEATING = {
    "concatenated subsets": ConcatDataset([FILES, Subset(FILES, [7])]),
    "nested subsets": Subset(Subset(FILES, [3, 4, 3]), [0, 2]),
    "negative index": Subset(FILES, np.array([39, -1])),
    "sum of datasets": FILES + FILES,
    "transform around a subset": Wrapper(Subset(FILES, [0, 1, 1]), range(3)),
    "two augmentations": Wrapper(FILES, range(40)) + Wrapper(FILES, range(40), lambda x, _: x.flip(0)),
    "wrapper with its own indices": Wrapper(FILES, [*range(40), 7]),
    "slice of the same tensors": PATIENTS + TensorDataset(INPUTS[:2], LABELS[:2]),
    "stack": StackDataset(Subset(INPUTS, [0, 1, 1]), Subset(LABELS, [0, 1, 1])),
    "list": ROWS + ROWS[:1],
    "list of texts": [{"text": "chest pain"}] * 2,
    "index modulo the length": Cycle(),
    "oversampled rows": TensorDataset(INPUTS[OVERSAMPLED], LABELS[OVERSAMPLED]),
    "oversampled rows with blanks": TensorDataset(BLANKS[OVERSAMPLED], LABELS[OVERSAMPLED]),
    "copied table": TensorDataset(INPUTS.repeat(2, 1), LABELS.repeat(2)),
}
DISTINCT = {
    "equal rows": TensorDataset(torch.ones(40, 4), torch.zeros(40).long()),
    "equal files": Wrapper(FILES, range(40), lambda x, _: x * 0),
    "shared label": TensorDataset(INPUTS, torch.zeros(1).long().expand(40)),
    "both parts of a split": ConcatDataset(random_split(FILES, [30, 10])),
    "unused repeat": Subset(Subset(FILES, [3, 4, 3]), [0, 1]),
    "slices of a scan": Wrapper(FILES, [row // 2 for row in range(40)], lambda x, row: x.roll(row % 2)),
    "shared placeholder": [(MISSING if row % 3 else INPUTS[row], int(LABELS[row])) for row in range(40)],
    "two tables": records(20) + TensorDataset(-INPUTS, LABELS),
    "categories": TensorDataset(SYMPTOMS, (SYMPTOMS[:, 0] > 0).long()),
    "projected categories": TensorDataset(SYMPTOMS @ MIXING, torch.from_numpy(RNG.integers(0, 2, 200))),
    "equal rows with IDs": TensorDataset(INPUTS.repeat(2, 1), LABELS.repeat(2), torch.arange(80)),
}


@pytest.mark.parametrize("case", REPEATING)
def test_a_repeated_record_is_rejected(case):
    with pytest.raises(ValueError, match="dataset repeats records"):
        Job().update(dataset=REPEATING[case])


@pytest.mark.sample(4)
@pytest.mark.parametrize("case", DISTINCT)
def test_distinct_records_train(case):
    assert Job().update(dataset=DISTINCT[case]).any()


@pytest.mark.parametrize("case", ["oversampled rows", "list"])
def test_a_repeated_record_is_rejected_with_workers(case):
    with pytest.raises(ValueError, match="dataset repeats records"):
        Job().update(dataset=REPEATING[case], num_workers=1)


def test_oversampling_is_allowed_without_the_unit_record():
    assert Job(privacy=Privacy(), accept=("NotPrivate",)).update(dataset=FILES + FILES).any()


def test_the_log_counts_equal_records_and_states_the_condition_on_splits(caplog):
    caplog.set_level(logging.INFO, "fedjob")
    copies = TensorDataset(INPUTS[[*range(38), 7, 7]], LABELS[[*range(38), 7, 7]])
    Job().update(dataset=Subset(copies, range(40)))
    assert "2 of 40 records have the same values as another" in caplog.text
    assert "epsilon holds if its split depends on each record alone" in caplog.text
    assert all(each.levelno == logging.INFO for each in caplog.records if "epsilon holds" in each.msg)


def test_a_dataset_that_works_only_in_a_worker_is_not_read_elsewhere():
    class InWorker(Files):
        def __getitem__(self, row):
            assert torch.utils.data.get_worker_info() is not None
            return super().__getitem__(row)

    assert Job().update(dataset=InWorker(), num_workers=1).any()
