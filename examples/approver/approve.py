"""Approve the waiting jobs that the site's register of studies covers. Usage: approve.py NAMESPACE REGISTER"""

import json
import re
import sys
from datetime import UTC, date, datetime
from pathlib import Path

from kubernetes import client, config

DIGEST = re.compile(r"set spec\.approval to \{decision: Approved, digest: ([0-9a-f]{64})\}")


def wanted_digest(job):
    """Return the digest that a SiteJob waits for, or None if it does not wait for this program."""
    status = job["status"]
    if status["observedGeneration"] != job["metadata"]["generation"]:
        return None  # the status is about an earlier spec
    if job["spec"].get("approval", {}).get("decision") == "Denied":
        return None  # only a person lifts a denial
    if "studyEnded" in status.get("decidedBy", {}):
        return None  # only a person approves again after a withdrawal or an end date
    accepted = next(condition for condition in status["conditions"] if condition["type"] == "Accepted")
    found = DIGEST.search(accepted["message"]) if accepted["reason"] == "NeedsApproval" else None
    return found and found[1]


def covers(study, job):
    # The site has verified status.signedBy itself. spec.submitter is only the hub's word.
    return (
        job["status"].get("signedBy") in study["investigators"]
        and job["spec"].get("data") in study["data"]
        and datetime.now(UTC).date() <= date.fromisoformat(study["until"])
    )


def main(namespace, register):
    studies = json.loads(Path(register).read_text(encoding="utf-8-sig"))
    config.load_config()  # a kubeconfig, or in a pod its service account
    api, sitejobs = client.CustomObjectsApi(), ("fedjob.dev", "v1alpha1", namespace, "sitejobs")
    for job in api.list_namespaced_custom_object(*sitejobs)["items"]:
        name = job["metadata"]["name"]
        if not (digest := wanted_digest(job)):
            continue
        if not (study := next((study for study in studies if covers(study, job)), None)):
            print(f"{name}: not in the register; left to a person")
            continue
        approval = {"decision": "Approved", "digest": digest, "by": f"register, study {study['id']}"}
        # With the version, the patch fails if a person has decided since, or the job has changed.
        patch = {"metadata": {"resourceVersion": job["metadata"]["resourceVersion"]}, "spec": {"approval": approval}}
        try:
            api.patch_namespaced_custom_object(*sitejobs, name, patch)
            print(f"{name}: approved for study {study['id']}")
        except client.ApiException as e:
            if e.status not in (404, 409):
                raise
            print(f"{name}: has changed; left to the next run")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
