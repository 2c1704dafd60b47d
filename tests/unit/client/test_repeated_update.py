"""Training that starts over in each round fails the job without PyTorch too, and a fit that needs no start does not."""

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression, Ridge, SGDRegressor
from sklearn.neural_network import MLPRegressor

import fedjob
from fedjob import testing
from fedjob.api import FedAvg

PRETRAINED = np.random.default_rng(0).normal(size=(16, 8))


def run(fit, initial=PRETRAINED, **options):
    """Run a loop that sends `fit(weights, x, y)`."""

    def script():
        x = np.random.default_rng(ord(fedjob.get_site_name())).normal(size=(64, 16))
        while received := fedjob.receive():
            fedjob.send(fedjob.FLModel(params={"w": fit(received.params["w"], x, np.sin(x[:, :8]))}))

    return testing.run(FedAvg(rounds=3), {"w": initial}, dict.fromkeys("ab", testing.Script(script)), **options)


def descend(w, x, y):
    return w - 0.2 * x.T @ (x @ w - y) / len(x)


def test_a_numpy_loop_that_loads_its_checkpoint_in_each_round_fails_the_job():
    with pytest.raises(fedjob.JobFailed, match=r"ModelNotLoaded: .* the initial weights replace the global model"):
        run(lambda _, x, y: descend(PRETRAINED, x, y))


@pytest.mark.parametrize(
    "fit",
    [descend, lambda _, x, y: np.linalg.lstsq(x, y)[0], lambda w, x, y: w if x[0, 0] > 0 else descend(w, x, y)],
    ids=["descent", "closed form", "idle site"],
)
def test_a_correct_loop_completes(fit):
    assert not run(fit).warnings


def test_a_function_that_stands_in_for_training_may_return_fixed_weights():
    sites = {name: lambda _, k=k: fedjob.FLModel(params={"w": PRETRAINED + k}) for k, name in enumerate("ab", start=1)}
    np.testing.assert_allclose(testing.run(FedAvg(rounds=2), {"w": PRETRAINED}, sites).params["w"], PRETRAINED + 1.5)


def run_logistic(**options):
    models = []

    def fit(w, x, y):
        models.append(model := LogisticRegression(fit_intercept=False, **options))
        model.coef_ = w
        return model.fit(x, y[:, 0] > 0).coef_

    return run(fit, np.zeros((1, 16)))


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore::sklearn.exceptions.ConvergenceWarning")
def test_an_estimator_needs_a_warm_start_unless_it_converges():
    assert not run_logistic(max_iter=1, warm_start=True).warnings
    assert not run_logistic(max_iter=100).warnings
    with pytest.raises(fedjob.JobFailed, match=r"LogisticRegression\.fit starts over .* warm_start=True"):
        run_logistic(max_iter=1)


def run_sgd(train, **options):
    """Run a loop whose estimator shuffles its rows, so that no update repeats."""

    def fit(w, x, y):
        model = SGDRegressor(fit_intercept=False, max_iter=1, tol=None, **options).fit(x[:2], y[:2, 0])
        model.coef_ = w.copy()
        return train(model, x, y[:, 0]).coef_

    return run(fit, np.zeros(16))


def descend_by_hand(model, x, y):
    model.coef_ = descend(model.coef_, x, y)
    return model


@pytest.mark.integration
def test_an_estimator_that_discards_the_global_model_fails_the_job_without_a_seed_too():
    with pytest.raises(fedjob.JobFailed, match=r"ModelNotLoaded: .*SGDRegressor\.fit starts over"):
        run_sgd(lambda model, x, y: model.fit(x, y))
    assert not run_sgd(lambda model, x, y: model.fit(x, y), warm_start=True).warnings
    assert not run_sgd(lambda model, x, y: model.fit(x, y, coef_init=model.coef_)).warnings
    assert not run_sgd(lambda model, x, y: model.partial_fit(x, y)).warnings
    assert not run_sgd(descend_by_hand).warnings


@pytest.mark.integration
def test_a_network_needs_a_warm_start_even_if_it_converges():
    def run_network(**options):
        def fit(w, x, y):
            model = MLPRegressor(hidden_layer_sizes=(8,), tol=10, n_iter_no_change=1, **options).fit(x, y[:, 0])
            model.coefs_[0] = w.copy()
            return model.fit(x, y[:, 0]).coefs_[0]

        return run(fit)

    with pytest.raises(fedjob.JobFailed, match=r"MLPRegressor\.fit starts over"):
        run_network()
    assert not run_network(warm_start=True).warnings


@pytest.mark.integration
def test_a_fit_that_needs_no_start_may_end_near_the_initial_model():
    assert not run(lambda _, x, y: Ridge().fit(x, x @ PRETRAINED + y).coef_, PRETRAINED.T.copy()).warnings
