"""Checks of rules: what expressions mean, that errors refuse, and that none takes long."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest

from fedjob.api import PolicySpec
from fedjob.trust.policy.checks import Result, problems
from harness.policies import RULE, TRAINER, checking, decided

pytestmark = pytest.mark.security

DATA = [{"name": "scans", "claim": "c", "version": "v3"}]
JOB: dict[str, Any] = {
    "data": "scans",
    "submitter": "author@uni.example",
    "exchange": {"params": "Diff", "filters": [{"clip": 2.5}]},
}
LARGE: dict[str, Any] = {
    "sites": [f"site-{number}" for number in range(256)],
    "trainer": {**TRAINER, "command": ["a" * 4096] * 128, "files": {"train.py": "a" * 200_000 + "b"}},
}


def result(expression: str, **spec: Any) -> Result:
    """Return the result of a rule's only check, which must be that of the decision."""
    decision = decided({"rules": [checking(expression)], "data": DATA}, **(spec or JOB))
    (found,) = decision.matches[0].checks
    assert decision.verdict.reason == ("Accepted" if found.passed else "Refused")
    return found


def wrong(*expressions: str) -> list[str]:
    """Return the problems of a policy with these checks."""
    return list(problems(PolicySpec.model_validate({"rules": [checking(*expressions)]})))


@pytest.mark.parametrize(
    "expression",
    [
        "job.workflow.rounds <= 10 && job.workflow.type == 'FedAvg' && job.workflow.options.weighting == 'Examples'",
        "job.name == 'digits' && job.namespace == 'team-a' && job.trustDomain == 'hub.example' && job.site == 'a'",
        "submitter.name.endsWith('@uni.example') && submitter.issuer == '' && !has(submitter.claims.groups)",
        "data.name == 'scans' && data.version in ['v2', 'v3'] && data.readOnly",
        "job.exchange.filters.exists(f, f.clip < 3) && 1 == 1.0 && 1 != true && [1, 'a'] != ['b', 2]",
        "job.sites.all(s, s.matches('^[a-e]$')) && job.sites.exists_one(s, s == 'b') && size(job.sites) == 5",
        "job.sites.filter(s, s > 'c').map(s, s + s) == ['dd', 'ee'] && job.trainer.command[1].startsWith('train')",
        "job.workflow.quorum > 1 || !has(job.workflow.quorum)",
        "has(job.dataVersion) ? job.dataVersion == 'v1' : 'A'.lowerAscii() == 'a' // it's a comment",
        r"7 / 2 == 3 && -7 % 2 == -1 && int('3') == 3 && double(1) / 2.0 == 0.5 && string(1) == '1' && r'\d' == '\\d'",
        "{'a': 1}['a'] == 1 && 'a' in {'a': null} && job.trainer.image.contains('digits')",
        r"""'\?\`\"\X41\x41\101\u00e4\U0001F600' == '?`"AAAä😀' && '\\?' == r'\?' && '1.2'.matches('^\d\.\d$')""",
        r"b'ä\377' == b'\303\xa4' + b'\XFF' && br'ä' == b'ä' && size(b'ä') == 2 && size('\377') == 1",
        "-1.0 / 0.0 < -1e308 && 1.0 / -0.0 < -1e308 && -1.0 / -0.0 > 1e308 && 1.0 / 4.0 == 0.25",
        "[0.0 / 0.0].all(x, x != x && !(x == x || x < 1 || x >= 1.0 || x in [x] || [x] == [x]))",
        "false < true && true >= true && data.readOnly > false && b'a' < b'b' && b'\\xff' > b'a'",
        "9223372036854775807 >= 9223372036854775808.0 && 9223372036854775807 > 9223372036854775806",
        "[1.5, 2.0, -0.0, 123456.0, 1e6, 0.0001, 1.25e-5].map(x, string(x))"
        " == ['1.5', '2', '-0', '123456', '1e+06', '0.0001', '1.25e-05']",
        "string(0.0 / 0.0) + string(-1.0 / 0.0) + string(data.readOnly) + string(b'ä') == 'NaN-Inftrueä'",
        "int('-007') == -7 && int(-1.9) == -1 && double('-.5e1') == -5.0 && double('Infinity') > 1e308",
        "{1: 'a'}[1.0] == 'a' && {1u: 'a'}[1] == 'a' && {true: 'a'}[true] == 'a' && job.sites[1.0] == 'b'",
    ],
)
def test_an_expression_and_its_negation_have_their_values(expression: str) -> None:
    assert (result(expression).passed, wrong(expression)) == (True, [])
    negated = result(f"!({expression}\n)")
    assert (negated.passed, negated.error) == (False, "")


@pytest.mark.parametrize(
    ("expression", "error"),
    [
        ("1", "got a value of type int, expected true or false"),
        ("'true'", "got a value of type string"),
        ("job.sites && true", "got a value of type list"),
        ("job.sites.filter(s, s).size() > 0", "got a value of type string"),
        ("job.workflow.quorum > 1", "no such key: quorum"),
        ("has(submitter.claims.realm.roles)", "no such key: realm"),
        ("'author' in submitter.name", "in does not apply to string"),
        ("job.sites[-1] == 'e'", "no index -1"),
        ("job.workflow.rounds < '5'", "< does not apply to int, string"),
        ("job.sites.all(s, s.x)", "a value of type string has no key"),
        ("has(submitter.name.author)", "has does not apply to string"),
        ("job.name.all(c, true)", "all does not apply to string"),
        ("1 / 0 == 1", "divide by zero"),
        ("9223372036854775807 + 1 > 0", "overflow"),
        ("int('1_000') > 0 || int(' 1') > 0 || int('0x1') > 0 || int('١') > 0", "int: expected"),
        ("int(0.0 / 0.0) == 0 || int(-9223372036854775808.0) < 0 || int('9223372036854775808') > 0", "int: overflow"),
        ("double('1_0') > 0.0 || double('1 ') > 0.0 || double('1e999') > 0.0", "double: expected"),
        (r"string(b'\xff') != ''", "not valid UTF-8"),
        (r"'\400' != '' || '\ud800' != '' || '\U00110000' != '' || b'\u0041' != b''", r"invalid escape \400"),
        ("{1: true}[true] || {1: true}[1.5] || [true][0.5] || true > 0", "no such key"),
        ("size({1.5: 1}) == 1", "got a map key of type double"),
        ("'a' * 1000000000 == ''", "* does not apply to string, int"),
        ("'%999999999d' % 1 == ''", "% does not apply to string, int"),
        ("job.name.matches(job.name + '(')", "invalid pattern"),
    ],
)
def test_an_error_refuses_the_job_also_when_negated(expression: str, error: str) -> None:
    assert error in result(expression).error
    assert result(f"!({expression})").error


@pytest.mark.parametrize(
    ("expression", "says"),
    [
        ("job.workflow.rounds <=", "syntax error at line 1"),
        ("job.name = 'a'", "syntax error at line 1, column 10"),
        ("object.spec.rounds < 5", "unknown variable object, expected one of budget, data, job, submitter"),
        ("!has(job.dta)", "unknown field dta, expected one of accept, base, data, "),
        ("job.workflow.options.atackers > 0", "unknown field atackers"),
        ("job.token != ''", "unknown field token"),
        ("job.sites.all(s, t == 'a')", "unknown variable t"),
        ("job.exchange.filters.clip < 3", "a list has no field clip"),
        ("job.sites.all(s)", "all: expected a variable and an expression"),
        ("job.sites.reduce(r, s, '', r + r) == ''", "unknown method reduce"),
        ("duration(job.name) > 1", "unknown function duration"),
        ("has(job)", "has: expected a field"),
        ("job{a: 1} == 1", "messages"),
        ("job.name.matches('(?=a)')", "matches: invalid pattern"),
        (f"matches(job.name, '{'a' * 257}')", "more than 256 characters"),
        ("job.name == '" + r"\n" * 500, "character 13: expected a string"),
        ("!" * 2000 + "true", "nested more than 64 levels"),
        ("[" * 200 + "]" * 200, "nested more than 64 levels"),
    ],
    ids=lambda value: value[:30],
)
def test_an_invalid_expression_is_found_without_a_job_and_refuses_all(expression: str, says: str) -> None:
    (problem,) = wrong("true", expression)
    assert problem.startswith("rules[0].checks[1].expression: ")
    assert says in problem
    assert says in result(expression).error


@pytest.mark.parametrize(
    "expression",
    [
        "job.sites.all(a, job.sites.all(b, job.sites.all(c, job.sites.all(d, true)))) || true",
        "['aaaaaaaa']" + ".map(x, x + x)" * 40 + " != []",
        "[1]" + ".map(x, [x, x])" * 40 + " != []",
        "job.trainer.command.all(a, !job.trainer.files['train.py'].matches('(a|aa)*a.{99}c'))",
        "job.sites.all(a, job.sites.all(b, !b.matches('(x{1,30}){1,30}' + a + b)))",
    ],
    ids=["comprehensions", "strings", "shared lists", "matching", "compiling"],
)
def test_expensive_expressions_use_up_the_budget(expression: str) -> None:
    assert result(expression, **LARGE).error == "the checks take more than 25000 steps"


def test_what_backtracks_or_grows_in_python_is_linear() -> None:
    for expression in ("job.trainer.files['train.py'].matches('^(a+)+$')", f"{[1] * 100} == {['a'] * 100}"):
        found = result(expression, **LARGE)
        assert (found.passed, found.error) == (False, "")
    assert "has no key" in result("job.sites.all(s, s.x)", **LARGE).error


@pytest.mark.parametrize("items", ["env.all(e, !has(e.valuefrom))", "env.filter(e, true)[0].valuefrom == 1"])
def test_a_misspelled_field_of_an_item_is_no_absent_one(items: str) -> None:
    (problem,) = wrong(f"job.trainer.{items}")
    assert "unknown field valuefrom" in problem


@pytest.mark.parametrize(
    ("test", "passed", "error"),
    [
        ("memory <= quantity('8Gi')", False, ""),
        ("memory == quantity('64Gi')", True, ""),
        ("cpu != 16", False, ""),
        ("memory <= '8Gi'", False, "does not apply to double, string"),
        ("memory != '64Gi'", False, "cannot compare a number with a string"),
        ("memory < quantity('8GB')", False, "expected an amount"),
    ],
)
def test_amounts_compare_as_numbers(test: str, passed: bool, error: str) -> None:
    trainer = {**TRAINER, "resources": {"limits": {"memory": "64Gi", "cpu": "16"}}}
    found = result(f"job.trainer.resources.limits.{test}", trainer=trainer)
    assert (found.passed, error in found.error, bool(found.error)) == (passed, True, bool(error))


def test_all_rules_share_one_budget_and_one_length() -> None:
    rules = [checking(f"size(job.trainer.files['train.py']) == {n}", name=f"r{n}") for n in range(12)]
    assert "steps" in decided({"rules": [*rules, RULE]}, **LARGE).matches[-1].checks[0].error
    long = ["true" + " " * 2000] * 5
    assert wrong(*long) == ["rules[].checks: the policy's expressions have 10020 characters, expected at most 8192"]
    assert decided({"rules": [checking(*long)]}).verdict.reason == "Refused"


def test_a_false_check_leads_to_the_next_rule_and_an_error_does_not() -> None:
    def reason(*expressions: str, **rule: Any) -> str:
        return decided(
            {"rules": [checking(*expressions, name="first", approval="Manual", **rule), RULE]}
        ).verdict.reason

    assert [reason(each) for each in ("true", "false", "1 / 0 == 1")] == ["NeedsApproval", "Accepted", "Refused"]
    assert reason("1 / 0 == 1", "false") == reason("1 / 0 == 1", workflows=["Cyclic"]) == "Accepted"


def test_the_hub_is_told_the_message_and_nothing_of_the_expression() -> None:
    rule = checking("job.name == 'MARKER'", "true", "submitter.claims.MARKER", "MARKER(", "'a'.matches('(MARKER')")
    assert decided({"rules": [rule]}).verdict.message == (
        "rule trial: not this job (checks[0]), not this job (checks[2] cannot be evaluated), "
        "not this job (checks[3] cannot be evaluated), not this job (checks[4] cannot be evaluated)"
    )


@pytest.mark.integration
def test_a_policy_without_checks_does_not_import_the_library() -> None:
    code = "import sys; from harness.policies import decided; decided({}); sys.exit('celpy' in sys.modules)"
    tests = __file__.rpartition("/unit/")[0]
    assert subprocess.run([sys.executable, "-c", code], cwd=tests, check=False).returncode == 0
