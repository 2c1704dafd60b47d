"""What a site demands of masks and noise, what a job costs, and the plans and the ledger that enforce it."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
import yaml

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import PRIVACY_VARIABLE
from fedjob.api.limits import LEDGER_ENTRIES
from fedjob.jobfile import JobFileError
from fedjob.jobfile.resources import policy_in
from fedjob.trust.audit import ENTRIES_KEY
from fedjob.trust.policy import tokens
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.policy.budgets import Account, Charge
from fedjob.trust.policy.decision import Decision, decide
from fedjob.trust.security.spiffe import Identity, spiffe
from fedjob_operator import names
from fedjob_operator.controllers.federatedjob.manifests.site_job import earlier_rounds
from fedjob_operator.controllers.sitejob import restrictions
from fedjob_operator.controllers.sitejob.decide import desired_state
from fedjob_operator.controllers.sitepolicy.status import policy_status
from fedjob_operator.resources import ledger
from fedjob_operator.resources.observed import BatchJob, Certificate, ObservedSite, Pod, SiteJob
from fedjob_operator.resources.plan import Plan
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from fedjob_operator.site_link.assignments import held
from harness.kubernetes.samples import changed
from harness.policies import NOW, RULE, SPEC, TRAINER, checking, decided

pytestmark = pytest.mark.security

DIGEST, OTHER_DIGEST = "sha256:" + "0" * 64, "sha256:" + "1" * 64
PINNED = {
    **RULE,
    "images": [{"repository": "reg.example/digits", "digests": [DIGEST, OTHER_DIGEST]}],
    "inlineCode": "Deny",
    "commands": [TRAINER["command"]],
}
STATE = {"pods": {"stateClaim": "state"}}
POLICY: dict[str, Any] = {
    **STATE,
    "budgets": [{"name": "patients", "epsilon": 4}],
    "data": [
        {"name": "ct", "claim": "ct", "budget": "patients"},
        {"name": "mr", "claim": "mr", "budget": "patients"},
        {"name": "open", "claim": "open"},
    ],
    "rules": [PINNED],
}
MASKS = {"secureAggregation": "Masks"}
NOISE = {"differential": {"unit": "Site", "epsilon": 3}}
JOB = {**SPEC, "data": "ct", "privacy": NOISE, "trainer": {**TRAINER, "image": f"reg.example/digits@{DIGEST}"}}
MENDED = changed(JOB, "trainer/image", f"reg.example/digits@{OTHER_DIGEST}")
RECORD = changed(JOB, "privacy/differential/unit", "Record") | {"examples": 64}
SETTINGS = Settings(namespace="hub", runtime_image="i", identity="test")
METADATA = {"name": "j", "namespace": "site-a", "uid": "new", "generation": 1, "resourceVersion": "1"}


def judged(policy: Any = POLICY, job: Any = JOB, *charges: Charge, uid: str = "new") -> Decision:
    return decide(
        PolicySpec.model_validate(policy), SiteJobSpec.model_validate(job), NOW, account=Account(uid, charges)
    )


def charge_of(job: Any = JOB, uid: str = "old") -> Charge:
    """Return the charge of a SiteJob; with the UID old, that of another job."""
    return judged(POLICY, changed(job, "job/uid", "another") if uid == "old" else job, uid=uid).quote.charge


def without_folder(charge: Charge) -> Charge:
    """Return a charge as it was stored while clients counted beside their state."""
    return Charge.model_validate(charge.model_dump(exclude={"folder", "earlier_rounds", "rounds"}))


def with_rounds(rounds: int, earlier: int | None = None, **differential: Any) -> Any:
    """Return JOB with other rounds, at the noise of its ten."""
    noise = NOISE["differential"] | {"epsilon": 9, "calibration": {"epsilon": 3, "rounds": 10}} | differential
    job = changed(JOB, "workflow/rounds", rounds) | {"privacy": {"differential": noise}}
    return changed(job, "job/earlierRounds", earlier) if earlier else job


def stored(*charges: Charge) -> dict[str, Any]:
    """Return the ConfigMap of a ledger with these charges."""
    raw = None
    for event, facts in ((ledger.OPEN, {}), *((ledger.CHARGE, each.model_dump()) for each in charges)):
        raw = ledger.extended("site-a", ledger.read(raw, 0), NOW, event, facts) | {"metadata": METADATA}
    return raw


def planned(job: Any = JOB, policy: Any = POLICY, *charges: Charge, **seen: Any) -> Plan:
    """Return the plan for a SiteJob that has its certificate."""
    identity = spiffe(Identity("hub.example", "u", "a"))
    certificate = Certificate(NOW, NOW + timedelta(days=7), (), identity, "", "")
    seen = {"certificate": certificate, "ledger": ledger.read(stored(*charges), 0), **seen}
    site = ObservedSite({"metadata": METADATA, **seen.pop("raw", {}), "spec": job}, {"spec": policy}, **seen)
    return desired_state(site, NOW, SETTINGS, Trust("", ""))


@pytest.mark.parametrize("section", ["limits", "floor"])
def test_a_policy_can_require_masks_whose_default_quorum_counts_for_min_sites(section: str) -> None:
    policy = {**STATE, section: {"exchange": {"secureAggregation": "Required", "minSites": 4}}}
    assert decided(policy, privacy=MASKS).verdict.status == "True"
    assert "expected Masks (limits.exchange.secureAggregation)" in decided(policy).verdict.message
    assert "minSites" in decided(policy, privacy={**MASKS, "colludingSites": 0}).verdict.message


@pytest.mark.parametrize(
    ("why", "fields"),
    [
        ("examples: expected the site's", {"privacy": RECORD["privacy"]}),
        ("privacy.differential: expected no value", {"privacy": NOISE, "workflow": {"type": "FedNova", "rounds": 1}}),
        ("privacy.secureAggregation: expected None", {"privacy": MASKS, "workflow": {"type": "Median", "rounds": 1}}),
        ("privacy.metrics: expected Send", {"privacy": NOISE, "workflow": {"rounds": 2, "stopWhen": {"metric": "a", "value": 1}}}),
        ("sites: expected at least 3", {"privacy": MASKS, "sites": ["a", "b"]}),
        ("sites: expected each name once", {"privacy": MASKS, "sites": ["a", "b", "b"]}),
        ("clientsPerRound: expected at most", {"privacy": MASKS, "sites": ["a"], "workflow": {"rounds": 1, "clientsPerRound": 3}}),
        ("workflow.quorum: expected at least 3", {"privacy": MASKS, "workflow": {"rounds": 1, "quorum": 1}}),
        ("exchange.params: expected Diff", {"privacy": MASKS, "exchange": {"params": "Int8Diff"}}),
    ],
)  # fmt: skip
def test_a_site_refuses_what_its_hub_should_have_refused(why: str, fields: Any) -> None:
    plan = planned(SPEC | fields, {**STATE, "rules": [RULE]})
    assert why in plan.status["conditions"][0]["message"]
    assert plan.create == plan.apply == ()


def test_noise_needs_a_claim_for_its_count_of_rounds() -> None:
    assert decided({}, privacy=NOISE).verdict.message.endswith("or pods.stateClaim in the SitePolicy")
    assert decided(STATE, privacy=NOISE).verdict.status == "True"


@pytest.mark.parametrize(
    ("path", "value", "field"),
    [
        ("pods", None, "pods.stateClaim"),
        ("pods/stateClaim", "open", "pods.stateClaim"),
        ("budgets", POLICY["budgets"] * 2, "budgets[1].name"),
        ("data/0/budget", "other", "data[0].budget"),
        ("data/2/claim", "ct", "data[2].budget"),
        ("rules/0/inlineCode", "Allow", "rules[0].approval"),
        ("rules/0/images", [*PINNED["images"], {"repository": "a.example/b"}], "rules[0].approval"),
        ("rules/0", {**RULE, "data": ["open", "mr"]}, "rules[0].approval"),
    ],
)
def test_a_policy_with_a_way_around_its_budget_is_invalid(path: str, value: Any, field: str) -> None:
    spec = changed(POLICY, path, value)
    values = {"storage": {"enabled": False}, "data": spec["data"], "policy": changed(spec, "data", None)}
    for document in (spec, values):
        with pytest.raises(JobFileError) as refused:
            policy_in(json.dumps(document), "site.json")
        assert f"{field}:" in str(refused.value)


def test_a_lax_rule_may_allow_other_data_and_helms_values_may_have_budgets() -> None:
    spec = changed(POLICY, "rules", [{**RULE, "data": ["open"]}, {**RULE, "name": "b", "approval": "Manual"}])
    values = {"data": spec["data"], "policy": changed(spec, "data", None)}
    read = policy_in(yaml.safe_dump(json.loads(json.dumps(values))), "site.yaml")
    assert read == PolicySpec.model_validate({**spec, "storage": {}})
    with pytest.raises(JobFileError, match="stateClaim"):
        policy_in("rules: []\nlimits: {exchange: {secureAggregation: Required}}", "site.yaml")


def test_data_with_a_budget_needs_noise_of_its_unit_and_sends_no_metrics() -> None:
    sending, whole = changed(JOB, "privacy/metrics", "Send"), changed(POLICY, "budgets/0/unit", "Site")
    assert "privacy.differential: is required" in judged(POLICY, JOB | {"privacy": MASKS}).verdict.message
    assert "privacy.metrics: expected Withhold" in judged(POLICY, sending).verdict.message
    assert "unit: expected Site" in judged(whole, RECORD).verdict.message
    assert "bring it to ∞ of 4" in judged(whole, JOB, charge_of(RECORD)).verdict.message
    for policy, job in (
        (POLICY, JOB | {"data": "open", "privacy": {}}),
        (POLICY, RECORD),
        (whole, JOB),
        (changed(POLICY, "budgets/0/metrics", "Send"), sending),
        (POLICY | {"limits": {"exchange": {"metrics": "Withhold"}}}, sending),
    ):
        assert judged(policy, job).verdict.status == "True"


def test_charges_compose_at_the_delta_of_the_budget_and_no_new_name_refunds_them() -> None:
    first = charge_of()
    assert judged(POLICY, changed(JOB, "privacy/differential/delta", 0.01)).quote.cost > 4
    renamed = changed(json.loads(json.dumps(POLICY).replace("patients", "new")), "data/0/name", "scans")
    for policy, data in ((POLICY, "ct"), (POLICY, "mr"), (renamed, "scans"), (renamed, "mr")):
        assert "costs ε 3 " in (said := judged(policy, JOB | {"data": data}, first).verdict.message)
        assert "would bring it to 4.45 of 4" in said
    assert judged(POLICY, changed(JOB, "privacy/differential/epsilon", 2), first).verdict.status == "True"
    apart = changed(POLICY, "data/1/budget", "other") | {
        "budgets": [*POLICY["budgets"], {"name": "other", "epsilon": 4}]
    }
    assert judged(apart, JOB | {"data": "mr"}, first).verdict.status == "True"


def test_no_assignment_lowers_what_is_spent() -> None:
    """With a tiny sampling rate, rounding errors must not add up to a negative cost."""
    noise = {"differential": {"unit": "Record", "epsilon": 0.1, "batchSize": 1}}
    job = JOB | {"privacy": noise, "examples": 2**53, "workflow": {"rounds": 10**5}}
    assert judged(POLICY, job, charge_of()).quote.total > 2.999


@pytest.mark.parametrize(
    ("paid", "policy", "job"),
    [
        (True, POLICY, JOB | {"suspend": True, "restarts": {"allowed": 3, "forgiven": 2}}),
        (True, POLICY, changed(JOB, "job/attempt", 2) | {"approval": {"decision": "Approved", "digest": "0" * 64}}),
        (True, json.loads(json.dumps(POLICY).replace("patients", "new")), JOB),
        (True, POLICY, JOB | {"sites": ["a"], "serverLostSeconds": 9}),
        (True, POLICY, MENDED),
        (True, POLICY, changed(JOB, "job/earlierRounds", 4)),
        (False, POLICY, changed(JOB, "job/uid", "other")),
        (False, POLICY, JOB | {"site": "b"}),
        (False, POLICY, JOB | {"trustDomain": "other.example"}),
        (False, POLICY, JOB | {"data": "mr"}),
        (False, POLICY, changed(JOB, "workflow/rounds", 9)),
        (False, changed(POLICY, "pods/stateClaim", "empty"), JOB),
        (False, changed(POLICY, "data/0/claim", "other"), JOB),
        (False, changed(POLICY, "data/0/subPath", "other"), JOB),
    ],
)
def test_a_charge_holds_while_the_client_keeps_its_count_and_its_data(paid: bool, policy: Any, job: Any) -> None:
    first = judged().quote
    for uid in ("new", "recreated"):
        quote = judged(policy, job, first.charge, uid=uid).quote
        assert (quote.paid, quote.charged.account == first.charged.account) == (paid, paid)
        assert (quote.total == first.total) is paid


def test_only_added_rounds_are_charged_and_the_client_gets_their_sum() -> None:
    policy, charges, seen = changed(POLICY, "budgets/0/epsilon", 5), [], []
    for job in (with_rounds(10, 6), with_rounds(12, 8), with_rounds(20, 18), with_rounds(20, 7), with_rounds(20)):
        quote = judged(policy, job, *charges).quote
        charges.append(quote.charge)
        assert judged(policy, job, *charges).quote.paid
        assert quote.cost == pytest.approx(quote.total)
        seen.append((quote.charge.steps, quote.charged.steps))
    assert seen == [(4, 4), (2, 6), (2, 8), (6, 14), (6, 20)]
    assert judged(policy, with_rounds(30), *charges).verdict.message == (
        "privacy.differential.epsilon: the job costs ε 5.61 of the privacy budget of data ct, and would bring it to 5.61 "
        "of 5 at δ 1e-05 (budgets[].epsilon); it has paid for all but 10 rounds"
    )
    assert "epsilon: expected at least 4.45" in judged(policy, with_rounds(20, epsilon=4), *charges).verdict.message


def test_a_charge_without_a_folder_holds_only_for_its_assignment_and_says_so_afterwards() -> None:
    policy, earlier = changed(POLICY, "budgets/0/epsilon", 8), without_folder(charge_of(uid="new"))
    assert (judged(policy, JOB, earlier).quote.paid, judged(policy, JOB, earlier).quote.charged) == (True, None)
    again = judged(policy, JOB | {"sites": ["a"]}, earlier)
    assert (again.quote.charge.steps, round(again.quote.total, 2)) == (10, 4.44)
    assert again.verdict.message.endswith("charged again, because its earlier charge names no count of rounds")
    assert judged(policy, JOB, earlier, again.quote.charge).quote.charged is not None
    assert not judged(policy, JOB, earlier, uid="recreated").quote.paid
    assert "its noise has changed" in judged(policy, changed(JOB, "workflow/rounds", 9), again.quote.charge).quote.note


def test_all_code_of_a_job_counts_in_one_folder_that_code_for_other_data_cannot_reach() -> None:
    def folders(job: Any) -> tuple[str, str]:
        made = planned(job, POLICY, charge_of(uid="new")).create[0].manifest
        [container] = made["spec"]["template"]["spec"]["containers"]
        assert {"name": PRIVACY_VARIABLE, "value": names.PRIVACY_MOUNT} in container["env"]
        paths = {each["mountPath"]: each.get("subPath") for each in container["volumeMounts"]}
        return paths[names.STATE_FOLDER], paths[names.PRIVACY_MOUNT]

    state, counts = folders(JOB)
    mended = folders(MENDED)
    assert (mended[0] == state, mended[1], counts) == (False, counts, f"_privacy/{charge_of(uid='new').folder}")
    assert counts not in (folders(JOB | {"data": "open"})[1], folders(JOB | {"data": None})[1])


def test_a_pod_never_gets_the_configuration_of_another_assignment() -> None:
    """Else it could start on its data with the noise, the code or the charge that were allowed for other data."""
    own = charge_of(uid="new")
    first = planned(JOB, POLICY, own)
    assert '"charged": {"account"' in first.apply[0]["data"][names.CONFIG_FILE]
    started = first.create[0].manifest["metadata"]["annotations"][names.RESTRICTIONS_ANNOTATION]
    raw = {"metadata": METADATA, "status": first.status}
    seen = {"jobs": (BatchJob("c1", "uid-c1", 1, restrictions=started),), "pods": (Pod("p", "uid-p", 1),)}
    for job in (JOB, JOB | {"data": "open"}, MENDED):
        plan = planned(job, POLICY, own, raw=raw, **seen)
        applied = [each["kind"] for each in plan.apply]
        assert ("ConfigMap" in applied, len(plan.delete)) == ((True, 0) if job == JOB else (False, 1))


def test_the_hub_keeps_the_earlier_rounds_of_a_site_job_unless_the_job_goes_back() -> None:
    present = [SiteJob("a", "n", "j", "u"), SiteJob("b", "n", "j", "u", earlier_rounds=10)]
    assert [earlier_rounds(site, present, 12) for site in "abc"] == [0, 10, 12]
    assert [earlier_rounds("b", present, completed) for completed in (9, 0)] == [9, 10]
    assert len({tokens.nonce(SiteJobSpec.model_validate(with_rounds(10, each))) for each in (None, 4)}) == 1


def test_a_lowered_budget_stops_the_last_jobs() -> None:
    own = charge_of(uid="new")
    assert judged(POLICY, JOB, own, charge_of()).verdict.status == "True"
    assert judged(POLICY, JOB, charge_of(), own).verdict.reason == "Refused"


def test_checks_read_the_budget_and_other_origins_learn_nothing_of_it() -> None:
    check = checking("!has(budget.cost) || budget.cost <= 3 && budget.total < budget.epsilon / 2.0")["checks"]
    policy = changed(changed(POLICY, "rules/0/checks", check), "budgets/0/epsilon", 8)
    assert judged(policy).verdict.status == judged(policy, JOB | {"data": "open"}).verdict.status == "True"
    assert "not this job" in judged(policy, JOB, charge_of()).verdict.message
    closed = changed(POLICY, "rules/0/from", {"namespaces": ["other"]})
    assert {judged(closed, job, charge_of()).verdict.message for job in (JOB, JOB | {"privacy": {}})} == {
        "the SitePolicy has no rule for namespace team-a of hub hub.example"
    }


def test_approvals_tokens_and_running_clients_are_bound_to_masks_and_noise() -> None:
    edits = {
        "secureAggregation": "Masks",
        "differential/epsilon": 4,
        "differential/delta": 1e-6,
        "differential/clip": 2,
    }
    jobs = [JOB | {"privacy": {"metrics": "Withhold"}}, JOB, JOB | {"examples": 9}, RECORD]
    specs = [
        SiteJobSpec.model_validate(each)
        for each in (*jobs, *(changed(JOB, f"privacy/{p}", v) for p, v in edits.items()))
    ]
    for bound in (assignment_digest, tokens.nonce, lambda spec: restrictions.digest(spec, PolicySpec())):
        assert len(set(map(bound, specs))) == len(specs)


def test_a_job_is_charged_only_when_nothing_else_keeps_it_from_starting() -> None:
    manual, running = changed(POLICY, "rules/0/approval", "Manual"), (BatchJob("c1", "uid-c1", 1),)
    waiting = [planned(JOB, manual), planned(JOB | {"suspend": True}), planned(certificate=None), planned(ledger=None)]
    due, stopped = planned(), planned(jobs=running)
    assert [plan.charge for plan in (*waiting, stopped)] == [None] * 5
    assert [each.name for each in stopped.delete] == ["c1"]
    assert not any(plan.create or plan.apply for plan in (*waiting, stopped, due))
    paid = planned(JOB, POLICY, due.charge.charge)
    assert (paid.charge, len(paid.create), paid.status["budget"]["charged"]) == (None, 1, True)
    raw = {"metadata": {**METADATA, "annotations": {names.ASSIGNMENT_ANNOTATION: "0" * 64}}, "spec": JOB}
    for plan in (waiting[0], paid, planned(JOB, POLICY, charge_of())):
        assert plan.status["budget"]["name"] == "patients"
        assert "patients" not in json.dumps(held({**raw, "status": plan.status}).status)


@pytest.mark.parametrize("field", ["budgets", "secureAggregation"])
def test_nothing_runs_under_a_policy_that_has_lost_a_protection_to_earlier_definitions(field: str) -> None:
    metadata = {"annotations": {names.REQUIRES_ANNOTATION: field}}
    whole = POLICY | {"limits": {"exchange": {"secureAggregation": "Required"}}}
    job = JOB | {"data": None, "privacy": MASKS}
    seen = ObservedSite({"metadata": METADATA, "spec": job}, {"metadata": metadata, "spec": {"rules": [PINNED]}})
    plan = desired_state(seen, NOW, SETTINGS, Trust("", ""))
    assert f"the SitePolicy lacks {field}" in plan.status["conditions"][0]["message"]
    assert plan.create == ()
    assert desired_state(
        replace(seen, policy={"metadata": metadata, "spec": whole}), NOW, SETTINGS, Trust("", "")
    ).create


def test_a_ledger_that_is_not_whole_refuses_and_stops_jobs() -> None:
    own = charge_of(uid="new")
    lines = (text := stored(charge_of(JOB | {"workflow": {"rounds": 1}}), own)["data"][ENTRIES_KEY]).splitlines(True)
    unknown = ledger.extended("a", ledger.read(stored(), 0), NOW, ledger.CHARGE, {"unit": "Person"})["data"][
        ENTRIES_KEY
    ]
    damaged = ["", "{}", text[:-9], text.replace('"steps":10', '"steps":1'), lines[0] + lines[2], lines[2], unknown]
    found = [ledger.read({"metadata": METADATA, "data": {ENTRIES_KEY: each}}, 0) for each in damaged]
    found += [ledger.read({"metadata": METADATA}, 0), ledger.read(None, 3), ledger.read(stored(own), 3)]
    assert [each.problem for each in found] == [ledger.DAMAGED] * 8 + [ledger.LOST] * 2
    for each in found:
        plan = planned(ledger=each, jobs=(BatchJob("c1", "uid-c1", 1),))
        assert (plan.status["conditions"][0]["reason"], plan.charge, len(plan.delete)) == ("LedgerNotReady", None, 1)
        assert not ledger.needs_opening(each, {"metadata": {"annotations": {names.LEDGER_LOSS_ANNOTATION: "2"}}})
    saved = {"metadata": METADATA, "data": {ENTRIES_KEY: "\ufeff" + text.replace("\n", "\r\n").rstrip()}}
    longer = ledger.extended("a", ledger.read(saved, 3), NOW, ledger.CHARGE, own.model_dump())
    assert ledger.read(longer, 4).charges[1:] == (own, own)


def test_a_full_ledger_fits_its_config_map_and_takes_no_further_job() -> None:
    names_of = {"budget": 63, "job": 40, "namespace": 63, "uid": 36}
    longest = changed(changed(POLICY, "data/0/subPath", "x" * 1024), "data/0/claim", "x" * 253)
    charge = judged(longest).quote.charge
    assert ledger.read(stored(charge), 0).charges == (charge,)
    charge = charge.model_copy(update={name: "x" * size for name, size in names_of.items()})
    assert len(stored(charge)["data"][ENTRIES_KEY]) * LEDGER_ENTRIES.value < 2**20
    one = ledger.read(stored(charge_of(uid="new")), 0)
    full = replace(one, entries=one.entries[:1] * LEDGER_ENTRIES.value)
    assert planned(ledger=full).create
    assert planned(changed(JOB, "privacy/differential/epsilon", 1), ledger=full).status["conditions"][0]["reason"] == "LedgerNotReady"  # fmt: skip


def test_the_status_of_a_policy_tells_what_is_spent_and_remembers_the_length_of_the_ledger() -> None:
    raw, found = {"metadata": METADATA, "spec": POLICY}, ledger.read(stored(charge_of()), 0)
    raw["status"] = policy_status(raw, [], None, None, NOW, found)
    assert raw["status"]["budgetSummary"] == "ε 3/4"
    assert 2.999 < raw["status"]["budgets"][0]["spent"] <= 3
    assert policy_status(raw, [], None, None, NOW, None) is None, "a new leader changes nothing before it has read"
    lost = policy_status(raw, [], None, None, NOW, ledger.read(None, ledger.known_count(None, raw)))
    assert (lost["budgetSummary"], lost["conditions"][0]["reason"]) == ("ε ?/4", "LedgerLost")
    full = policy_status(raw, [], None, None, NOW, replace(found, entries=found.entries[:1] * LEDGER_ENTRIES.value))
    assert full["conditions"][0]["reason"] == "LedgerFull"
    removed = policy_status({**raw, "spec": {}}, [], None, None, NOW)
    assert (removed["ledgerEntries"], "budgets" in removed) == (2, False)


def test_all_queries_on_a_database_share_its_budget() -> None:
    entry = {"name": "ct", "database": {"url": "postgresql://db/omop"}, "budget": "patients"}
    policy = {**POLICY, "data": [entry], "rules": [{**RULE, "inlineCode": "Allow", "approval": "Manual"}]}
    first = judged(policy, changed(JOB, "job/uid", "another") | {"query": "SELECT 1"}, uid="old")
    assert first.verdict.reason == "NeedsApproval"
    assert "would bring it to" in judged(policy, JOB | {"query": "SELECT 2"}, first.quote.charge).verdict.message
