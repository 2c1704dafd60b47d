"""Metrics that a script computes after its training never pass for those of the global model."""

import copy
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest
import torch

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, FedAvg


class Net(torch.nn.Sequential):
    """A model with code of its own, which PyTorch compiles."""

    def forward(self, x):
        """Return the predictions."""
        return self[1](self[0](x).tanh())


INITIAL = Net(torch.nn.Linear(4, 8), torch.nn.Linear(8, 1))
X = torch.linspace(-1, 1, 32).reshape(8, 4)
BATCHES = X.split(3)
TARGETS = {"a": 1.0, "b": -2.0}
STOP_WHEN = {"metric": "loss", "patienceRounds": 5}


@pytest.fixture(autouse=True)
def _forget_compilations():
    torch.compiler.reset()  # other tests of this process may have compiled


def compute_loss(model, site=None, rows=X):
    return (model(rows) - TARGETS[site or fedjob.get_site_name()]).square().mean()


def train(model, batches=BATCHES):
    """Train, and return the loss of the first batch."""
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    losses = []
    for rows in batches:
        optimizer.zero_grad()
        losses.append(compute_loss(model, rows=rows))
        losses[-1].backward()
        optimizer.step()
    return losses[0].item()


@torch.no_grad()
def evaluate(model, site=None):
    return compute_loss(model, site).item()


def evaluate_after(model):
    train(model)
    return evaluate(model)


def evaluate_after_unless_asked(model):
    return evaluate_after(model) if fedjob.is_train() else evaluate(model)


def evaluate_twice(model):
    loss = evaluate(model)
    evaluate_after(model)
    return loss


def evaluate_first_with_gradients(model):
    loss = compute_loss(model).item()
    evaluate_after(model)
    return loss


def report_loss_of_single_step(model):
    loss = train(model, [X])
    evaluate(model)
    return loss


def evaluate_copy_afterwards(model, make_copy=copy.deepcopy):
    received = make_copy(model)
    evaluate_after(model)
    return evaluate(received)


def evaluate_scripted_copy_afterwards(model):
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        scripted = torch.jit.script(
            torch.nn.Sequential(copy.deepcopy(model[0]), torch.nn.Tanh(), copy.deepcopy(model[1]))
        )
    return evaluate_copy_afterwards(model, lambda _: scripted)


def evaluate_reloaded_weights(model):
    received = torch.nn.utils.parameters_to_vector(model.parameters())
    evaluate_after(model)
    update = copy.deepcopy(model.state_dict())
    torch.nn.utils.vector_to_parameters(received, model.parameters())
    loss = evaluate(model)
    model.load_state_dict(update)
    return loss


def evaluate_by_functional_call(model):
    received = copy.deepcopy(model.state_dict())
    evaluate_after(model)
    return evaluate(lambda rows: torch.func.functional_call(model, received, rows))


def evaluate_under_vmap(model):
    received = copy.deepcopy(model.state_dict())
    evaluate_after(model)
    return evaluate(torch.vmap(lambda row: torch.func.functional_call(model, received, row)))


def evaluate_on_another_thread(model):
    with ThreadPoolExecutor() as pool:
        loss = pool.submit(evaluate, model, fedjob.get_site_name()).result()
    evaluate_after(model)
    return loss


def evaluate_compiled_copy(model):
    compiled = copy.deepcopy(model)
    compiled.compile(backend="eager", fullgraph=True)
    loss = evaluate(compiled)
    evaluate_after(model)
    return loss


def run(work, *, stop_when=None, **options):
    def script():
        model = copy.deepcopy(INITIAL)
        while fedjob.is_running():
            fedjob.receive(into=model)
            metrics = {"loss": work(model)}
            fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics=metrics))

    workflow = FedAvg(rounds=2, options={"evaluate": True}, stopWhen=stop_when)
    return testing.run(workflow, INITIAL.state_dict(), dict.fromkeys(TARGETS, testing.Script(script)), **options)


def score(params):
    model = copy.deepcopy(INITIAL)
    model.load_state_dict(params)
    return {"loss": pytest.approx(sum(evaluate(model, site) for site in TARGETS) / 2)}


def test_a_final_model_that_the_script_trains_before_it_evaluates_has_no_score():
    result = run(evaluate_after)
    first, second, final = result.history
    assert not result.warnings
    assert all(part.scores_update for part in first.sites.values())
    assert (list(second.metrics), final.metrics) == (["loss"], {})


def test_a_branch_for_the_final_evaluation_gives_the_true_score():
    result = run(evaluate_after_unless_asked)
    assert result.history[-1].metrics == score(result.params)


def test_such_metrics_select_no_best_model_unless_the_job_accepts_it():
    with pytest.raises(
        fedjob.JobFailed, match=r"evaluates only after training, so loss cannot.*\[\{reason: ModelNotLoaded\}\]"
    ):
        run(evaluate_after_unless_asked, stop_when=STOP_WHEN)
    assert run(evaluate_after, stop_when=STOP_WHEN, accept=[Acceptance(reason="ModelNotLoaded")]).best is not None


def test_the_first_loss_of_full_batch_training_may_select_the_best_model():
    def work(model):
        loss = train(model, [X, X.flip(0)])
        evaluate(model)
        return loss

    result = run(work, stop_when=STOP_WHEN)
    assert not result.warnings
    assert result.history[0].metrics == score(INITIAL.state_dict())


def test_a_script_may_score_the_received_body_with_a_head_that_it_has_just_trained():
    def work(model):
        model[0].requires_grad_(False)
        loss = evaluate_after(model)
        model[0].requires_grad_(True)
        evaluate_after(model)
        return loss

    assert run(work, stop_when=STOP_WHEN).best is not None


def test_a_placeholder_for_the_untrained_model_is_no_score_of_the_update():
    def work(model):
        if fedjob.receive().current_round:
            return evaluate_twice(model)
        evaluate_after(model)
        return float("inf")

    assert run(work, stop_when=STOP_WHEN).best is not None


@pytest.mark.parametrize(
    "work",
    [
        evaluate_twice,
        evaluate_first_with_gradients,
        report_loss_of_single_step,
        evaluate_copy_afterwards,
        evaluate_scripted_copy_afterwards,
        evaluate_reloaded_weights,
        evaluate_by_functional_call,
        evaluate_under_vmap,
        evaluate_on_another_thread,
        pytest.param(evaluate_compiled_copy, marks=pytest.mark.integration),
    ],
)
def test_a_script_that_scores_the_received_model_may_also_evaluate_its_update(work):
    result = run(work, stop_when=STOP_WHEN)
    assert not result.warnings
    assert result.history[-1].metrics == score(result.params)


@pytest.mark.integration
@pytest.mark.parametrize("is_early", [True, False])
def test_a_compiled_model_is_not_compiled_again(is_early):
    graphs = []

    def backend(graph, _):
        graphs.append(graph)
        return graph.forward

    def script():
        model = copy.deepcopy(INITIAL)
        compiled = torch.compile(model, backend=backend, fullgraph=True) if is_early else None
        while fedjob.is_running():
            fedjob.receive(into=model)
            if compiled is None:
                compiled = torch.compile(model, backend=backend, fullgraph=True)
            train(compiled, [X, -X])
            fedjob.send(fedjob.FLModel(params=model.state_dict()))

    testing.run(FedAvg(rounds=2), INITIAL.state_dict(), {"a": testing.Script(script)})
    assert len(graphs) == 1
