"""The page of a job: complete, bounded, and safe from the hub's text."""

import re

import pytest

from fedjob.base.text.reveal import count_hidden, reveal_line, split_lines
from fedjob.cli.approvals.list_text import render_list
from fedjob.cli.approvals.review_text import render_review
from fedjob.trust.approvals.stored import StoredPolicy
from fedjob.trust.policy.approval import covered
from harness.approvals import MANUAL, changed_after_approval, reviewed, stored_job, stored_policy
from harness.kubernetes.samples import sample
from harness.policies import NOW, TRAINER

COLUMNS = 80
FORGED = f"Digest {'0' * 64}"


def page(job, policy=None, *, is_full=False):
    return render_review(reviewed(job, policy), COLUMNS, is_full=is_full)


def leaves(value):
    if isinstance(value, dict):
        for key, inner in value.items():
            yield key
            yield from leaves(inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from leaves(inner)
    else:
        yield value


def test_the_full_page_has_every_name_and_value_that_the_digest_covers():
    job = stored_job(**{**sample("SiteJob")["spec"], "token": "a.b.c"})
    text = render_review(reviewed(job), 10_000, is_full=True).lower()
    missing = [each for each in leaves(covered(job.spec, with_defaults=False)) if str(each).strip().lower() not in text]
    assert missing == []
    assert "not shown" not in text


def hostile_spec(text):
    word = re.sub(r"\s", "\u202e", text)[:400]
    variables = [{"name": "A", "value": text}]
    trainer = {"image": f"reg.example/digits:{word}", "command": [text], "files": {"a.py": text}, "env": variables}
    return {
        "trainer": trainer,
        "submitter": re.sub("[\x00-\x1f\x7f]", "", text)[:500],
        "server": {"address": f"{word}:1", "name": "server"},
        "exchange": {"include": [text[:500]]},
        "token": text,
        "workflow": {"type": "Custom", "rounds": 1, "file": "a.py", "customOptions": {text[:300]: text}},
    }


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize(
    "text",
    [
        f"x\n{FORGED}\nCode\n  Submitter      verified",
        f"x\r{FORGED}\u2028{FORGED}\x85{FORGED}\x0c{FORGED}",
        f"\x1b[2J\x1b]52;c;YQ==\x07\x9b1A\x08\x7f\u202e\u2066\u200b\ufe0f\U000e0041{FORGED}",
        "".join(" " * blanks + FORGED for blanks in range(1, 40)),
        "\t" * 30 + "漢" * 90 + FORGED,
    ],
    ids=["line feeds", "other line ends", "controls", "blanks", "wide"],
)
def test_a_hubs_text_cannot_pass_for_a_heading_or_a_label(text, is_full):
    def frame(lines):
        headings = [line[:7] for line in lines if line[:1].strip()]
        return headings, sum(line.startswith("  Submitter") for line in lines)

    job = changed_after_approval({}, hostile_spec(text))
    lines = page(job, is_full=is_full).split("\n")
    assert frame(lines) == frame(page(changed_after_approval({}, hostile_spec("x")), is_full=is_full).split("\n"))
    assert lines[-1] == f"Digest {job.digest}"
    for line in lines:
        assert re.fullmatch("[ -~εδ漢]*", line)
        assert len(line) + line.count("漢") <= COLUMNS
    assert re.fullmatch("[ -~…漢]*\n[ -~…漢]*", render_list([reviewed(job)], NOW))


def test_a_statement_behind_a_carriage_return_gets_a_line_and_a_warning():
    text = page(stored_job(trainer={**TRAINER, "files": {"a.py": "# comment\rsteal()\n"}}), is_full=True)
    assert "1 | # comment<U+000D>\n        2 | steal()\n" in text
    assert "a.py has 1 invisible or control character" in text


def test_ordinary_files_cause_no_warning():
    assert count_hidden("# Größe, 漢字\r\n\tx = 1\r\n") == 0
    assert [reveal_line(line) for line in split_lines("a \\\r\nb\xa0c")] == ["a \\<U+000D>", "b<U+00A0>c"]


def test_the_summary_is_bounded_and_says_what_it_lacks():
    files = {f"f{number}.py": f"{'x' * 300}\n" * 20 for number in range(64)}
    variables = [{"name": f"V{number}", "value": "v" * 3000} for number in range(128)]
    trainer = {**TRAINER, "files": files, "env": variables, "command": ["y" * 4096] * 128}
    text = page(changed_after_approval({}, {"trainer": trainer}))
    assert len(text.splitlines()) < 720
    for note in ("more characters not shown]", "[108 more not shown]", "[20 more lines not shown]", "Add --full"):
        assert note in text


@pytest.mark.parametrize("policy", [StoredPolicy(why_unknown="forbidden"), None])
def test_an_unknown_budget_is_neither_free_nor_absent(policy):
    budget = {"budgets": [{"name": "b", "epsilon": 8}], "data": [{"name": "ct", "claim": "ct", "budget": "b"}]}
    job = stored_job(data="ct", privacy={"differential": {"unit": "Site", "epsilon": 3}})
    text = page(job, policy or stored_policy(pods={"stateClaim": "s"}, **budget))
    section = text.partition("Privacy budget\n")[2].partition("\n\n")[0]
    assert "UNKNOWN" in section
    assert not re.search(r"ε 0\b|leaves|none", section)


def test_the_page_shows_a_query_and_how_it_has_changed():
    before, after = ({"data": "omop", "query": f"SELECT {column}\nFROM person\n"} for column in ("age", "name"))
    database = {"name": "omop", "database": {"url": "postgresql://db/omop"}}
    policy = stored_policy(data=[database], storage={}, rules=[{**MANUAL, "inlineCode": "Allow"}])
    assert "SELECT age" in page(stored_job(**before), policy)
    assert stored_job(**before).digest != stored_job(**after).digest
    assert re.search(r"-.*SELECT age\n.*\+.*SELECT name", page(changed_after_approval(before, after, policy), policy))
