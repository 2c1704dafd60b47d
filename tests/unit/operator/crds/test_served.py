"""The check that a cluster's CRDs have every field of this release."""

import pytest

from fedjob import __version__
from fedjob_operator import names
from fedjob_operator.crds import generate, served


@pytest.fixture
def schemas():
    return {resource.kind: generate.schema(resource) for resource in generate.RESOURCES}


def publish(schemas):
    """Return the OpenAPI document of a cluster with these CRDs."""
    published = {}
    for kind, schema in schemas.items():
        identity = {"group": kind.group, "version": kind.version, "kind": kind.name}
        published[kind.name] = schema | {"x-kubernetes-group-version-kind": [identity]}
    return {"components": {"schemas": published}}


def test_the_operator_expects_exactly_the_fields_of_its_crds(schemas):
    assert set(schemas) == set(served.HUB_KINDS)
    for kind, schema in schemas.items():
        generated = {path for path in served.list_served_fields(schema) if "." in path}
        assert served.list_expected_fields(kind) == generated, kind.name


def test_newer_crds_are_accepted(schemas):
    schemas[names.SITE_JOB]["properties"]["spec"]["properties"]["fieldOfALaterVersion"] = {"type": "string"}
    assert served.explain_outdated(publish(schemas), served.HUB_KINDS) is None


def test_missing_fields_are_named_without_their_own_fields_and_a_site_needs_only_its_kinds(schemas):
    job = schemas[names.FEDERATED_JOB]["properties"]
    del job["spec"]["properties"]["privacy"]
    del job["status"]["properties"]["sites"]["items"]["properties"]["reason"]
    del schemas[names.JOB_REPORT]
    why = served.explain_outdated(publish(schemas), served.HUB_KINDS)
    assert "lack FederatedJob.spec.privacy, FederatedJob.status.sites.reason" in why
    assert "the kind JobReport" in why
    assert f"apply those of {__version__}: kubectl apply --server-side --force-conflicts -f crds/" in why
    assert served.explain_outdated(publish(schemas), served.SITE_KINDS) is None


def test_a_cluster_without_crds_lacks_every_kind():
    assert "lack the kind SiteJob" in served.explain_outdated({}, served.SITE_KINDS)
