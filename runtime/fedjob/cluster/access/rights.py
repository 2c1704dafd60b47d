"""Missing permissions on a cluster, and the kubectl commands that grant these and no others.  PURE

When RBAC denies a request, the API server's message names user, verb, resource and namespace. Quotas and admission
policies also return 403, but with other messages, and no permission would help.
"""

from __future__ import annotations

import hashlib
import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace

from ...base.text.sanitize import one_line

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
    ("secrets", {"get", "list", "watch"}, "read secret keys, such as that of the hub's CA"),
    ("configmaps", {"list", "watch"}, "read every ConfigMap there, including the code of jobs"),
    ("federatedsites.fedjob.dev", {"create", "patch"}, "approve, revoke and redefine the site"),
    ("sitejobs.fedjob.dev", {"patch"}, "approve jobs and edit their SiteJobs"),
)


@dataclass(frozen=True)
class Right:
    """A permission.

    resource: as kubectl names it, e.g. pods/log or federatedjobs.fedjob.dev. name: of one object, "" for all.
    namespace: "" for the whole cluster; None for the one in which the command works.
    """

    verb: str
    resource: str
    name: str = ""
    namespace: str | None = None

    def within(self, namespace: str) -> Right:
        """Return the permission in a namespace, unless it names its own."""
        return replace(self, namespace=namespace) if self.namespace is None else self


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
    """Every verb on every resource, for all objects or the named ones, as `kubectl create role` can grant."""

    namespace: str
    verbs: tuple[str, ...]
    resources: tuple[str, ...]
    names: tuple[str, ...]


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
        name = _unquote(found[1] or "")
        user, resource, group, namespace = (_unescape_html(_unquote(found[number] or "")) for number in (2, 4, 5, 6))
    except ValueError:
        return None
    plural, slash, subresource = resource.partition("/")
    qualified = f"{plural}.{group}" if group else plural
    return Denial(user, Right(verb, f"{qualified}{slash}{subresource}", name), namespace)


def _unquote(quoted: str) -> str:
    """Return a string that Go has quoted, with escapes that Python has too. Raises ValueError."""
    return quoted[1:-1].encode("ascii", "backslashreplace").decode("unicode_escape")


def _unescape_html(text: str) -> str:
    """Undo the three replacements that the API server makes in the reason of a denial."""
    return text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")


def remedy(denial: Denial, lacking: Sequence[Right] = ()) -> str:
    """Return what the user needs, what else that allows, and at the end of the line the commands that grant it.

    lacking: the permissions of the whole command that the user lacks. The denied one is added if it is not among them.
    """
    if denial.user == _ANONYMOUS:  # a binding would apply to everyone who reaches the API server
        return "you are not logged in; log in, or choose another --context"
    wanted = [right.within(denial.namespace) for right in lacking]
    denied = denial.right.within(denial.namespace)
    if not any(_covers(right, denied) for right in wanted):
        wanted.insert(0, denied)
    rules = _group(wanted)
    parts = [f"needs {' and '.join(_describe(rule, denial.namespace) for rule in rules)}"]
    if effects := _find_side_effects(wanted):
        parts.append(f"this also lets you {', '.join(effects)}")
    commands = " && ".join(_write_commands(rule, denial.user) for rule in rules)
    return "; ".join([*parts, f"an administrator can grant it with: {commands}"])


def _covers(right: Right, other: Right) -> bool:
    is_same_access = (right.verb, right.resource) == (other.verb, other.resource)
    return is_same_access and right.name in ("", other.name) and right.namespace in ("", other.namespace)


def _group(wanted: Sequence[Right]) -> list[_Rule]:
    """Return few rules that grant exactly these permissions. Rules merge only if they differ in a single list."""
    verbs: dict[tuple[str, str, str], list[str]] = {}
    for right in dict.fromkeys(wanted):
        verbs.setdefault((right.namespace or "", right.resource, right.name), []).append(right.verb)
    names: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for (namespace, resource, name), own in verbs.items():
        names.setdefault((namespace, resource, tuple(own)), []).append(name)
    resources: dict[tuple[str, tuple[str, ...], tuple[str, ...]], list[str]] = {}
    for (namespace, resource, access), own in names.items():
        resources.setdefault((namespace, access, () if "" in own else tuple(own)), []).append(resource)
    return [_Rule(namespace, access, tuple(own), named) for (namespace, access, named), own in resources.items()]


def _describe(rule: _Rule, usual_namespace: str) -> str:
    words = [",".join(each) for each in (rule.verbs, rule.resources, rule.names) if each]
    if rule.namespace != usual_namespace:
        words.append(f"in namespace {rule.namespace}" if rule.namespace else "cluster-wide")
    return one_line(" ".join(words))


def _find_side_effects(wanted: Sequence[Right]) -> list[str]:
    return [
        effect
        for resource, verbs, effect in _SIDE_EFFECTS
        if any(right.resource == resource and right.verb in verbs for right in wanted)
    ]


def _write_commands(rule: _Rule, user: str) -> str:
    """Return the commands that create a role with one rule, and bind it to the user."""
    name = _name_role(rule, user)
    kind = "role" if rule.namespace else "clusterrole"
    place = f" -n {_quote(rule.namespace)}" if rule.namespace else ""
    access = f"--verb={_quote(','.join(rule.verbs))} --resource={_quote(','.join(rule.resources))}"
    access += "".join(f" --resource-name={_quote(each)}" for each in rule.names)
    account = _ACCOUNT.fullmatch(user)
    subject = f"--serviceaccount={_quote(account[1])}" if account else f"--user={_quote(user)}"
    return (
        f"kubectl create {kind} {name}{place} {access} && "
        f"kubectl create {kind}binding {name}{place} --{kind}={name} {subject}"
    )


def _name_role(rule: _Rule, user: str) -> str:
    """Return a name that shows whose role it is, and that no other user or rule has."""
    words = re.findall("[a-z0-9]+", user.removeprefix("system:serviceaccount:").lower())
    legible = "-".join(["fedjob", *words])[:40].rstrip("-")
    digest = hashlib.sha256(json.dumps([user, rule.verbs, rule.resources, rule.names]).encode()).hexdigest()
    return f"{legible}-{digest[:10]}"


def _quote(word: str) -> str:
    """Return a word for a shell. One that a terminal would not show as it is consists of escaped bytes."""
    if word == one_line(word):
        return shlex.quote(word)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in word.encode(errors="replace")) + "'"
