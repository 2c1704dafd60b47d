"""Missing permissions in the API server's messages, and the commands that grant them."""

from __future__ import annotations

import re

import pytest

from fedjob.cluster.access.rights import Denial, Right, parse_denial, remedy, rights

WORDS = 'pods is forbidden: User "eve" cannot list resource "pods" in API group "" in the namespace "hospital-a"'


def test_a_denial_is_parsed_from_the_api_servers_message():
    assert parse_denial(WORDS) == Denial("eve", Right("list", "pods"), "hospital-a")
    everywhere = (
        r'jobs.batch "a&b" is forbidden: User "R&amp;D\\\"x\"" cannot get resource "jobs/status" in API group "batch" '
        "at the cluster scope"
    )
    assert parse_denial(everywhere) == Denial('R&D\\"x"', Right("get", "jobs.batch/status", "a&b"), "")


@pytest.mark.parametrize(
    "words",
    [
        'pods "x" is forbidden: exceeded quota: small, requested: pods=1, used: pods=4, limited: pods=4',
        f'admission webhook "a" denied the request: {WORDS}',
        "",
    ],
)
def test_refusals_by_quota_and_admission_name_no_permission(words):
    assert parse_denial(words) is None


def test_verbs_of_one_resource_are_not_granted_on_another():
    lacking = [*rights("get create", "pods/exec"), Right("list", "pods"), Right("list", "limitranges")]
    said = remedy(Denial("eve", Right("get", "pods/exec", "server"), "n"), lacking)
    granted = re.findall(r"--verb=(\S+) --resource=(\S+)", said)
    assert granted == [("get,create", "pods/exec"), ("list", "pods,limitranges")]
    assert "this also lets you run commands in any pod there; " in said


def test_a_denied_permission_that_the_command_does_not_declare_is_granted_for_its_object():
    said = remedy(Denial("eve", Right("get", "configmaps", "a"), "n"), [Right("list", "pods")])
    assert "--verb=get --resource=configmaps --resource-name=a && " in said
    assert "also lets you" not in said


def test_no_two_users_or_rules_share_a_role():
    users = ("a.b", "a-b", "A-B", "system:serviceaccount:a:b", "x" * 80 + "1", "x" * 80 + "2", "研究")
    needed = (Right("get", "pods"), Right("list", "pods"), Right("get", "pods", "a"), Right("get", "pods/log"))
    said = [remedy(Denial(user, right, "n")) for user in users for right in needed]
    names = {re.search(r"create role ([a-z0-9-]{1,63}) ", each)[1] for each in said}
    assert len(names) == len(said)


def test_nothing_is_granted_to_anonymous_users():
    assert "kubectl" not in remedy(Denial("system:anonymous", Right("list", "pods"), "n"))
