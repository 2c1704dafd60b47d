"""A hash that trust rests on is whole: half of a SHA-256 can be made to collide in minutes."""

from __future__ import annotations

import ast

from harness.sources import nodes, offenders

# Names of objects, in which the API server's own UID is hashed and whose owner is looked at, and of authorities, which the hub alone makes.
NAMES = {"operator/fedjob_operator/names.py": 1, "operator/fedjob_operator/kube/certificate_secret.py": 1}
NAMES["runtime/fedjob/results/trackers/description.py"] = 1  # the name of a job's runs in a tracker
NAMES["runtime/fedjob/results/trackers/tensorboard_sink.py"] = 1  # of a folder
NAMES["runtime/fedjob/cli/sign.py"] = 1  # a proposed name for an entry of a policy, which has the whole key
NAMES["runtime/fedjob/jobfile/job_series.py"] = 1  # the end of a long job name
NAMES["runtime/fedjob/trust/approvals/proposal.py"] = 1  # the ID of a study approval, which a person types
NAMES["runtime/fedjob/api/metric_names.py"] = 1  # the end of a long name of a metric
NAMES["runtime/fedjob/local/paths.py"] = 1  # the folder of a snapshot
# Recognized once, and then bound to a whole digest.
FORMER_APPROVALS = {"operator/fedjob_operator/resources/legacy.py": 1}


def cut(source: str) -> int:
    """How often `source` takes a part of a digest in hexadecimal digits."""
    slices = (n for n in nodes(source) if isinstance(n, ast.Subscript) and isinstance(n.slice, ast.Slice))
    calls = (n.value for n in slices if isinstance(n.value, ast.Call))
    return sum(isinstance(call.func, ast.Attribute) and call.func.attr in {"hexdigest", "hex"} for call in calls)


def test_no_digest_is_cut_but_for_a_name() -> None:
    assert offenders(cut) == NAMES | FORMER_APPROVALS


def test_a_planted_one_is_found() -> None:
    assert cut("hashlib.sha256(text).hexdigest()[:16]") == 1
    assert cut("certificate.fingerprint(hashes.SHA256()).hex()[:32]") == 1
