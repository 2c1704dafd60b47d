"""The traits of workflows: that none can be forgotten, and what the built-in workflows declare."""

from dataclasses import asdict, fields
from operator import attrgetter
from typing import Literal

import pytest

from fedjob import api
from fedjob.api import FedAvg, Statistics, Workflow
from fedjob.api.v1alpha1.traits import UNKNOWN_WORKFLOW, Traits
from fedjob.api.v1alpha1.workflows import CLASSES, index_by_type, traits_of, types_where
from fedjob.api.v1alpha1.workflows.peer import PeerWorkflow

# The workflows of 0.3.0, whose traits jobs and sites rely on. A later workflow needs no entry in this file.
RELEASED = """
    FedAvg FedBuff CrossSiteEvaluation PeerCrossSiteEvaluation Cyclic PeerCyclic Swarm Gossip Split FedProx FedOpt FedAvgM
    SCAFFOLD FedNova FedDyn Ditto Median TrimmedMean Krum RFA CenteredClipping NormClipping Statistics BoostedTrees Custom
"""
HOLDS_FOR = {
    "sites_exchange_messages": "Swarm Gossip PeerCyclic Split PeerCrossSiteEvaluation Custom",
    "needs_metrics": "CrossSiteEvaluation PeerCrossSiteEvaluation Statistics",
    "needs_only_sum": "FedAvg FedProx FedAvgM FedOpt",
    "allows_masks": "FedAvg FedProx FedAvgM FedOpt Statistics BoostedTrees",
    "allows_noise": "FedAvg FedProx FedAvgM FedOpt FedBuff FedDyn Ditto Cyclic Median TrimmedMean Krum RFA "
    "CenteredClipping NormClipping Swarm Gossip PeerCyclic",
    "server_replaces_model": "FedAvg FedProx Ditto Cyclic CrossSiteEvaluation Median TrimmedMean",
    "averages_updates": "FedAvg FedProx FedAvgM FedOpt FedBuff FedDyn Ditto CrossSiteEvaluation Swarm "
    "PeerCrossSiteEvaluation SCAFFOLD FedNova",
    "models_stay_at_sites": "Swarm Gossip PeerCyclic Split PeerCrossSiteEvaluation",
    "accepts_new_tensors": "FedAvg FedProx",
    "keeps_momentum": "FedAvgM FedOpt FedDyn CenteredClipping",
    "sites_keep_correction": "FedDyn SCAFFOLD",
    "scores_models_of_sites": "CrossSiteEvaluation PeerCrossSiteEvaluation",
    "encrypted_variant": "Cyclic CrossSiteEvaluation",
    "reveals_one_site": "Cyclic CrossSiteEvaluation Median RFA CenteredClipping NormClipping Gossip PeerCyclic Split "
    "PeerCrossSiteEvaluation Custom",
    "trains_freely": "Split Custom",
    "is_asynchronous": "FedBuff",
    "runs_in_lockstep": "Split",
    "exchanges_activations": "Split",
    "masks_own_sums": "Statistics BoostedTrees",
    "runs_user_code": "Custom",
}
FAILS_FOR = {
    "has_model": "Statistics",
    "starts_from_model": "Statistics BoostedTrees",
    "waits_for_required": "FedBuff",
    "scores_global_model": "Gossip Split Statistics",
}


def released_types_where(holds):
    return [name for name in types_where(holds) if name in RELEASED.split()]


@pytest.mark.parametrize("trait", HOLDS_FOR)
def test_a_trait_holds_for_these_workflows_in_this_order(trait):
    assert released_types_where(attrgetter(trait)) == HOLDS_FOR[trait].split()


@pytest.mark.parametrize("trait", FAILS_FOR)
def test_a_trait_holds_for_all_workflows_but_these(trait):
    assert released_types_where(lambda traits: not getattr(traits, trait)) == FAILS_FOR[trait].split()


@pytest.mark.parametrize("trait", [field.name for field in fields(Traits)])
def test_a_forgotten_trait_is_an_error_that_names_it(trait):
    declared = asdict(FedAvg.traits)
    del declared[trait]
    with pytest.raises(TypeError, match=f"missing .* '{trait}'"):
        Traits(**declared)


def test_a_misspelt_trait_is_an_error_that_names_it():
    with pytest.raises(TypeError, match="'shedule'"):
        Traits(**asdict(FedAvg.traits), shedule=FedAvg.traits.schedule)


@pytest.mark.parametrize("base", [Workflow, PeerWorkflow, FedAvg])
def test_a_new_type_of_workflow_cannot_omit_or_inherit_its_traits(base):
    class Forgetful(base):  # defining it stays allowed, as users may derive their own classes
        type: Literal["Forgetful"] = "Forgetful"

    with pytest.raises(TypeError, match="the workflow Forgetful has no traits of its own"):
        index_by_type([FedAvg, Forgetful])


def test_no_two_workflows_share_a_record():
    assert len({id(each.traits) for each in CLASSES.values()}) == len(CLASSES)


@pytest.mark.parametrize("name", CLASSES)
def test_the_traits_agree_with_the_class(name):
    kind = CLASSES[name]
    assert kind.traits.models_stay_at_sites == issubclass(kind, PeerWorkflow)
    for public in ("has_model", "starts_from_model", "waits_for_required"):
        assert getattr(kind, public) is getattr(kind.traits, public)
    if kind.traits.encrypted_variant is not None:
        assert CLASSES[kind.traits.encrypted_variant].traits.sites_exchange_messages


def test_traits_are_found_by_type():
    assert traits_of("Statistics") is Statistics.traits
    assert traits_of(None) is FedAvg.traits


def test_an_unknown_type_has_a_model_and_promises_nothing():
    traits = traits_of("OfALaterRelease")
    assert traits is UNKNOWN_WORKFLOW
    assert [trait for trait in HOLDS_FOR if getattr(traits, trait)] == ["reveals_one_site"]
    assert all(getattr(traits, trait) for trait in FAILS_FOR)


def test_every_workflow_is_public_in_the_api():
    for kind in CLASSES.values():
        assert getattr(api, kind.__name__) is kind
        assert api.__all__.count(kind.__name__) == 1
