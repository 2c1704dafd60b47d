"""Missing permissions on a cluster, and the kubectl commands that grant these and no others.  PURE

When RBAC denies a request, the API server's message names user, verb, resource and namespace. Quotas and admission
policies also return 403, but with other messages, and no permission would help.
"""

from __future__ import annotations

import ast
import hashlib
import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from ...text.sanitize import one_line

_QUOTED = r'("(?:[^"\\]|\\.)*")'
# Matched from the start, as the words of an admission rule could imitate a denial of another user.
_DENIAL = re.compile(
    rf"\S+(?: {_QUOTED})? is forbidden: User {_QUOTED} cannot (\S+) resource {_QUOTED} in API group {_QUOTED}"
    rf"(?: in the namespace {_QUOTED})?"
)
_ACCOUNT = re.compile("system:serviceaccount:([^:]+:[^:]+)")
_ANONYMOUS = "system:anonymous"

# What a permission allows beyond the command, as Kubernetes cannot narrow it any further.
_SIDE_EFFECTS = (
    ("pods", {"create"}, "read every Secret and volume there through a pod"),
    ("pods/exec", {"get", "create"}, "run commands in any pod there"),
    ("pods", {"delete"}, "stop any pod there"),
    ("pods/log", {"get"}, "read the log of any pod there"),
    ("secrets", {"get", "list", "watch"}, "read the keys and passwords in Secrets"),
    ("configmaps", {"list", "watch"}, "read every ConfigMap there, including the code of jobs"),
    ("federatedsites.fedjob.dev", {"create", "patch"}, "approve, revoke and redefine the site"),
    ("sitejobs.fedjob.dev", {"patch"}, "approve jobs and edit their SiteJobs"),
)


@dataclass(frozen=True)
class Right:
    """A permission in a namespace.

    resource: as kubectl names it, e.g. pods/log or federatedjobs.fedjob.dev. name: of one object, "" for all.
    """

    verb: str
    resource: str
    name: str = ""


@dataclass(frozen=True)
class Denial:
    """A request for which `user` lacks a permission. namespace: "" for all."""

    user: str
    right: Right
    namespace: str

    @property
    def text(self) -> str:
        """The permission in words, to follow "not allowed to"."""
        place = f"namespace {self.namespace}" if self.namespace else "all namespaces"
        return one_line(f"{self.right.verb} {self.right.resource} in {place}")


@dataclass(frozen=True)
class _Rule:
    """Every verb on every resource, which is all that one `kubectl create role` can grant."""

    verbs: tuple[str, ...]
    resources: tuple[str, ...]
    name: str


def rights(verbs: str, resource: str, name: str = "") -> list[Right]:
    """Return a permission for each of the verbs, which are separated by blanks."""
    return [Right(verb, resource, name) for verb in verbs.split()]


def parse_denial(message: str) -> Denial | None:
    """Return the denial in an API server's message; None if the request was refused for another cause."""
    found = _DENIAL.match(message)
    if found is None:
        return None
    verb = found[3]
    try:
        name = ast.literal_eval(found[1] or '""')  # Go quotes a string as Python does
        user, resource, group, namespace = (_unquote(found[number] or '""') for number in (2, 4, 5, 6))
    except (SyntaxError, ValueError):
        return None
    plural, slash, subresource = resource.partition("/")
    qualified = f"{plural}.{group}" if group else plural
    return Denial(user, Right(verb, f"{qualified}{slash}{subresource}", name), namespace)


def _unquote(quoted: str) -> str:
    """Return a string from the reason of a denial, in which the API server also escapes HTML."""
    text: str = ast.literal_eval(quoted)
    return text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")


def remedy(denial: Denial, lacking: Sequence[Right] = ()) -> str:
    """Return what the user needs, what else that allows, and at the end of the line the commands that grant it.

    lacking: the permissions of the whole command that the user lacks. The denied one is added if it is not among them.
    """
    if denial.user == _ANONYMOUS:  # a binding would apply to everyone who reaches the API server
        return "you are not logged in; log in, or choose another --context"
    denied = denial.right
    covering = {denied, Right(denied.verb, denied.resource)}
    wanted = [*lacking] if covering & set(lacking) else [denied, *lacking]
    rules = _group(wanted)
    parts = [f"needs {' and '.join(map(_describe, rules))}"]
    if effects := _find_side_effects(wanted):
        parts.append(f"this also lets you {', '.join(effects)}")
    commands = " && ".join(_write_commands(rule, denial) for rule in rules)
    return "; ".join([*parts, f"an administrator can grant it with: {commands}"])


def _group(wanted: Sequence[Right]) -> list[_Rule]:
    """Return rules that grant exactly these permissions. Resources share a rule only if their verbs are the same."""
    verbs_by_target: dict[tuple[str, str], list[str]] = {}
    for right in dict.fromkeys(wanted):
        verbs_by_target.setdefault((right.resource, right.name), []).append(right.verb)
    resources_by_access: dict[tuple[tuple[str, ...], str], list[str]] = {}
    for (resource, name), verbs in verbs_by_target.items():
        resources_by_access.setdefault((tuple(verbs), name), []).append(resource)
    return [_Rule(verbs, tuple(resources), name) for (verbs, name), resources in resources_by_access.items()]


def _describe(rule: _Rule) -> str:
    return one_line(f"{','.join(rule.verbs)} {','.join(rule.resources)} {rule.name}".strip())


def _find_side_effects(wanted: Sequence[Right]) -> list[str]:
    return [
        effect
        for resource, verbs, effect in _SIDE_EFFECTS
        if any(right.resource == resource and right.verb in verbs for right in wanted)
    ]


def _write_commands(rule: _Rule, denial: Denial) -> str:
    """Return the commands that create a role with one rule, and bind it to the user."""
    name = _name_role(rule, denial.user)
    kind = "role" if denial.namespace else "clusterrole"
    place = f" -n {_quote(denial.namespace)}" if denial.namespace else ""
    access = f"--verb={_quote(','.join(rule.verbs))} --resource={_quote(','.join(rule.resources))}"
    if rule.name:
        access += f" --resource-name={_quote(rule.name)}"
    account = _ACCOUNT.fullmatch(denial.user)
    subject = f"--serviceaccount={_quote(account[1])}" if account else f"--user={_quote(denial.user)}"
    return (
        f"kubectl create {kind} {name}{place} {access} && "
        f"kubectl create {kind}binding {name}{place} --{kind}={name} {subject}"
    )


def _name_role(rule: _Rule, user: str) -> str:
    """Return a name that shows whose role it is, and that no other user or rule has."""
    words = re.findall("[a-z0-9]+", user.removeprefix("system:serviceaccount:").lower())
    legible = "-".join(["fedjob", *words])[:40].rstrip("-")
    digest = hashlib.sha256(json.dumps([user, rule.verbs, rule.resources, rule.name]).encode()).hexdigest()
    return f"{legible}-{digest[:10]}"


def _quote(word: str) -> str:
    """Return a word for a shell. One that a terminal would not show as it is consists of escaped bytes."""
    if word == one_line(word):
        return shlex.quote(word)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in word.encode(errors="replace")) + "'"
