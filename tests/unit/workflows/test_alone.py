"""Laws of the local-only baseline."""

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import FLModel, JobFailed, testing
from fedjob.api import Alone, Exchange, FedAvg
from fedjob.testing import Faults
from harness.drifting import START, THREE, declines

ALONE = Alone(rounds=3, options={"evaluate": True})
EXCHANGES = [Exchange(), Exchange(params="Diff"), Exchange(params="Int8Diff"), Exchange(dtype="BF16")]


def with_momentum(site, final):
    """Return a site's client, which carries optimizer_params and stores the bytes of the model that it evaluates."""

    def answer(model):
        if model.current_round == 3:
            final[site] = model.params["w"].tobytes()
            return FLModel(metrics={"first": float(model.params["w"][0])})
        update = THREE[site](model)
        velocity = (model.optimizer_params or {"v": np.float32(0)})["v"] * np.float32(0.5) + update.params["w"]
        params = {**update.params, "w": update.params["w"] + velocity / 7}
        return FLModel(params=params, optimizer_params={"v": velocity}, meta=update.meta)

    return answer


def train(workflow, sites, **arguments):
    final = {}
    result = testing.run(workflow, START, {site: with_momentum(site, final) for site in sites}, **arguments)
    return final, result


@pytest.mark.sample(2)
@pytest.mark.parametrize("exchange", EXCHANGES, ids=["Full", "Diff", "Int8Diff", "BF16"])
def test_law_each_site_has_the_model_of_fedavg_with_itself(exchange):
    final, result = train(ALONE, "abc", exchange=exchange)
    for site in "abc":
        assert final[site] == train(FedAvg(rounds=3, options={"evaluate": True}), site, exchange=exchange)[0][site]
    assert len(set(final.values())) == 3
    assert result.params is None
    assert not result.warnings


def test_law_a_killed_server_changes_no_model(crash_points):
    final, whole = train(ALONE, "abc")
    for step in crash_points(range(whole.calls)):
        again, result = train(ALONE, "abc", faults=Faults(seed=step, kill_before=frozenset({step})))
        assert again == final
        assert result.history[-1].metrics == whole.history[-1].metrics


def test_the_matrix_has_every_model_at_every_site_and_the_round_has_their_own():
    own = train(ALONE, "abc")[1].history[-1]
    crossed = train(Alone(rounds=3, options={"evaluate": True, "crossSite": True}), "abc")[1].history[-1]
    assert {site: part.metrics for site, part in crossed.sites.items()} == {s: p.metrics for s, p in own.sites.items()}
    expected = {(owner, site): own.sites[owner].metrics for owner in "abc" for site in "abc"}
    assert {(cell.model, cell.site): cell.metrics for cell in crossed.details.matrix} == expected


@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_that_declines_costs_the_others_nothing_unless_the_round_needs_it():
    final = {}
    clients = {"a": with_momentum("a", final), "b": declines, "c": with_momentum("c", final)}
    result = testing.run(ALONE, START, clients)
    assert [record.contributors for record in result.history] == [("a", "c")] * 4
    assert final == train(ALONE, "ac")[0]
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        testing.run(ALONE, START, clients, required=["b"])
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        testing.run(ALONE, START, {**clients, "c": declines})


@pytest.mark.parametrize("field", [{"clientsPerRound": 2}, {"close": "Quorum"}])
def test_every_site_trains_in_every_round(field):
    with pytest.raises(ValidationError, match="every site trains in every round"):
        Alone.model_validate({"rounds": 1, **field})
