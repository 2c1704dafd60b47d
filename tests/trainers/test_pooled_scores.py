"""A patched trainer calls the script's hooks for many models. Only the scores of the global one are pooled."""

import lightning.pytorch as lightning
import pytest
import torch
import transformers
from sklearn.metrics import roc_auc_score
from torch.utils.data import DataLoader

import fedjob
from fedjob import testing
from fedjob.api import FedAvg

pytestmark = pytest.mark.filterwarnings("ignore")
X = torch.randn(48, 2, generator=torch.Generator().manual_seed(0))
Y = (X[:, 0] > 0).float()
ROWS = [{"x": x, "labels": y} for x, y in zip(X, Y, strict=True)]
START = {"w": torch.tensor([0.0, 1.0])}


class _Net(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.w, self.seen = torch.nn.Parameter(START["w"].clone()), []

    def forward(self, x, labels):
        p = (x @ self.w).sigmoid()
        return torch.nn.functional.binary_cross_entropy(p, labels), p

    def training_step(self, batch):
        return self(**batch)[0]

    def validation_step(self, batch):
        self.seen.append((batch["labels"], self(**batch)[1]))

    def on_validation_epoch_end(self):
        fedjob.add_scores(*map(torch.cat, zip(*self.seen, strict=True)))
        self.seen.clear()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)


def with_lightning():
    model, loader = _Net(), DataLoader(ROWS, 8)
    trainer = lightning.Trainer(max_epochs=2, logger=False, enable_checkpointing=False, enable_progress_bar=False)
    fedjob.patch(trainer)
    while fedjob.is_running():
        trainer.validate(model, loader)
        trainer.fit(model, loader, loader)
    trainer.validate(model, loader)


def with_transformers():
    def compute_metrics(found):
        fedjob.add_scores(found.label_ids, found.predictions)
        return {}

    args = transformers.TrainingArguments(eval_strategy="epoch", save_strategy="no", report_to=[], learning_rate=0.05)
    trainer = transformers.Trainer(_Net(), args, train_dataset=ROWS, eval_dataset=ROWS, compute_metrics=compute_metrics)
    fedjob.patch(trainer)
    while fedjob.is_running():
        trainer.evaluate()
        trainer.predict(ROWS[:8])
        trainer.train()
    trainer.evaluate()


@pytest.mark.parametrize("script", [with_lightning, with_transformers])
def test_only_the_global_model_is_scored(script, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = testing.run(FedAvg(rounds=1, options={"evaluate": True}), START, {"a": testing.Script(script)})
    before, after = (roc_auc_score(Y, X @ params["w"]) for params in (START, result.params))
    assert before < after - 0.1
    assert [record.metrics["auc"] for record in result.history] == pytest.approx([before, after], abs=0.002)
