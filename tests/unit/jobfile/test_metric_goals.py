"""The goal of stopWhen and model.best follows from a well-known metric, and is asked for otherwise."""

import pytest

from fedjob.jobfile import JobFileError, defaults, loads
from fedjob.jobfile.metric_goals import infer_goal

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: j}
spec:
  workflow: {rounds: 3, stopWhen: {patienceRounds: 1, %s}}
  trainer: {command: [python, train.py]}
  sites: [{name: a}]
"""
LOWER = "loss val_loss val/loss valLoss eval_loss dice_loss top1_error mean_squared_error RMSE hd95 brier_score nll"
HIGHER = (
    "accuracy val_acc top5_accuracy roc_auc AUC f1 f1_macro r2 mean_dice mIoU mAP@50 recall_at_10 average_precision "
    "c_index neg_log_loss log_likelihood top-1-accuracy val_top_1-accuracy val-accuracy"
)
UNKNOWN = (
    "score m f r gain accuracy_gap auc_std loss_reduction error_detection_accuracy neg_recall one_minus_loss "
    "-loss 1-dice 1/mse inv_loss val/1-dice val_1-dice val/-loss 100-accuracy (1.0-dice)"
)


@pytest.mark.parametrize(("names", "goal"), [(LOWER, "Minimize"), (HIGHER, "Maximize"), (UNKNOWN, None)])
def test_a_name_implies_its_goal_or_none(names, goal):
    assert {name: infer_goal(name) for name in names.split()} == dict.fromkeys(names.split(), goal)


@pytest.mark.parametrize(
    ("rule", "goal"),
    [
        ("metric: loss", "Minimize"),
        ("metric: accuracy", "Maximize"),
        ("metric: score, goal: Minimize", "Minimize"),
        ("metric: adversary_loss, goal: Maximize", "Maximize"),
    ],
)
def test_stopping_and_the_best_model_have_the_same_goal(rule, goal):
    spec = loads(JOB % rule).spec
    assert (spec.workflow.stop_when.goal, spec.best.goal) == (goal, goal)


@pytest.mark.parametrize(
    ("rule", "problem"),
    [
        ("metric: score", "missing, expected Minimize or Maximize: the name score does not tell"),
        ("metric: val_loss, goal: Maximize", "expected Minimize: a lower val_loss is better"),
        ("metric: auc, goal: Minimize", "expected Maximize: a higher auc is better"),
    ],
)
def test_a_missing_or_contrary_goal_is_rejected_unless_the_job_has_started(rule, problem):
    with pytest.raises(JobFileError, match=f"job.yaml:5: spec.workflow.stopWhen.goal: .*{problem}"):
        loads(JOB % rule)
    loads(JOB % rule, defaults_version=defaults.UNRECORDED)


@pytest.mark.parametrize("version", [defaults.CURRENT, defaults.UNRECORDED])
def test_the_best_model_never_has_a_guessed_goal(version):
    text = JOB % "metric: accuracy" + "  model: {best: {metric: %s}}"
    assert loads(text % "loss", defaults_version=version).spec.best.goal == "Minimize"
    with pytest.raises(JobFileError, match=r"spec\.model\.best\.goal: missing"):
        loads(text % "score", defaults_version=version)
