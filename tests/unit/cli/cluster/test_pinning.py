"""The digest of a study's image."""

import sys

from fedjob.cluster.control import study


def test_without_the_extra_oci_a_study_without_a_digest_gets_the_remedy(monkeypatch):
    monkeypatch.setitem(sys.modules, "docker", None)
    for name in ("oci_client", "oci_login"):
        monkeypatch.delitem(sys.modules, f"fedjob.results.export.{name}", raising=False)
        monkeypatch.delattr(f"fedjob.results.export.{name}", raising=False)
    said = []
    monkeypatch.setattr(study, "notify", said.append)
    assert study._pin("trainer:1", is_needed=True) == ""
    assert "add @sha256:DIGEST" in said[0]
