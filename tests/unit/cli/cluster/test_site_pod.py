"""The templates from which the reader of a site's claim is derived."""

from __future__ import annotations

from fedjob.cluster.sites import site_pod
from fedjob.cluster.volumes import reader_pod
from fedjob_operator import names


def client_job(job, created, user):
    labels = {names.JOB_LABEL: job, names.UID_LABEL: "u", names.SITE_LABEL: "a", "kueue.x-k8s.io/podset": "main"}
    container = {"image": "of-the-job", "envFrom": [{"secretRef": {"name": "of-the-job"}}]}
    spec = {"securityContext": {"runAsUser": user}, "affinity": {"of-the-job": {}}, "containers": [container]}
    template = {"metadata": {"labels": {**labels, "team": "earlier"}}, "spec": spec}
    return {"metadata": {"labels": labels, "creationTimestamp": created}, "spec": {"template": template}}


def test_a_reader_has_the_user_of_the_jobs_client_and_todays_labels_but_nothing_of_its_code():
    jobs = [client_job("digits", "1", 1), client_job("digits", "2", 2), client_job("other", "3", 3)]
    policy, client = {"pods": {"labels": {"team": "today"}}}, site_pod.choose_client(jobs, "digits")
    template, *_ = site_pod.templates(policy, {"labels": {"team": "hub"}}, client)
    for pod in reader_pod.candidates(reader_pod.Purpose("claim", "digits"), "image", template):
        assert pod["spec"]["securityContext"]["runAsUser"] == 2
        assert "of-the-job" not in str(pod)
        assert pod["metadata"]["labels"] == {
            "team": "today",
            names.MANAGED_BY: names.MANAGER,
            names.JOB_LABEL: "digits",
            names.SITE_LABEL: "a",
            names.ROLE_LABEL: "reader",
        }


def test_without_a_client_the_users_of_the_policys_data_are_tried_after_the_usual_one():
    policy = {"data": [{"name": "a"}, {"name": "b", "runAsUser": 7}]}
    users = [each["spec"]["securityContext"]["runAsUser"] for each in site_pod.templates(policy, {}, None)]
    assert list(dict.fromkeys(users)) == [65532, 7]
