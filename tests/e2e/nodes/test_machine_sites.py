"""Hospitals without Kubernetes: one with rootless Podman and one with Slurm, each an unprivileged account.

Both run Debian 13 if it is built. test_machine_engines.py uses the engines of this machine.
"""

import contextlib
import json
import os
import re
from functools import partial

import pytest
import yaml
from safetensors.numpy import load_file

from fedjob.api.v1alpha1.base_model import Base
from fedjob.pretrained.source import resolve
from fedjob.telemetry.records import STATUS_FILE, read_status
from fedjob_operator import names
from harness import stepped_study
from harness.base_folders import write_base
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.kube import until
from harness.machine import daemons, debian, host
from harness.machine.consortium import CURIOUS, IMAGE, IN_CLUSTER, STEADY, train_locally
from harness.machine.host import UID
from harness.machine.site import BUDGETED_DATA, DATA, SERVICE, SUPERVISOR, describe_job

PODMAN, SLURM = "hospital-p", "hospital-s"  # as long as IN_CLUSTER, which gives them equal weights in STEADY
MASKS = {"secureAggregation": "Masks"}
SCRIPT_PROCESS, RESIDENT_PROCESS = "python train.py", "fedjob.per_task"


@pytest.fixture(scope="module")
def podman(consortium):
    with consortium.prepare(PODMAN, "Podman", 8, debian.find()) as site:
        site.join()
        yield site


@pytest.fixture(scope="module")
def slurm(consortium):
    with consortium.prepare(SLURM, "Slurm", 9, debian.find()) as site:
        site.join(slurm={"partition": "main", "gpus": 1})
        yield site


def test_a_masked_job_on_podman_and_slurm_gives_the_bytes_of_a_local_run(consortium, podman, slurm, tmp_path):
    base = resolve(Base(path=str(write_base(tmp_path / "base"))), tmp_path).spec.model_dump(exclude_none=True)
    script = f"import os\nassert open(os.environ['FEDJOB_BASE_MODEL'] + '/config.json').read() == '{{}}'\n{STEADY}"
    sites = dict.fromkeys((IN_CLUSTER, PODMAN, SLURM))
    document = describe_job("calm", IMAGE, script, sites, privacy=MASKS, model={"base": base})
    expected = train_locally(document, tmp_path)
    with consortium.submit(document) as job:
        podman.run_at_hub("upload", "calm", "--base", "-n", TEAM)
        job.complete()
        assert job.model() == expected


@pytest.mark.nightly
def test_overlap_gives_the_bytes_of_a_local_run_although_processes_are_killed(consortium, podman, slurm, tmp_path):
    sites = dict.fromkeys((IN_CLUSTER, PODMAN, SLURM))
    workflow = {"rounds": 12, "options": {"overlap": True}}
    trainer = {"env": [{"name": "ROUND_SECONDS", "value": "1"}]}
    document = describe_job("ahead", IMAGE, STEADY, sites, workflow=workflow, trainer=trainer, privacy=MASKS)
    expected = train_locally(document, tmp_path)
    with consortium.submit(document) as job:
        job.round_reached(2)
        job.strike(names.CLIENT, IN_CLUSTER)
        job.round_reached(5)
        job.strike(names.SERVER)
        job.complete()
        assert job.model() == expected


_SCORES = f"""
import numpy as np
import fedjob

model = {{"w": np.zeros(1)}}
fedjob.init(model)
targets = np.arange(20.0) + 10 * (fedjob.get_site_name() == "{SLURM}")
while fedjob.is_running():
    fedjob.receive(into=model)
    fedjob.add_predictions(targets, np.full(20, model["w"][0]))
    model["w"] += fedjob.is_train()
    fedjob.send(fedjob.FLModel(params=model, meta={{"num_examples": 20}}))
"""


@pytest.mark.nightly
@pytest.mark.parametrize("is_external", [False, True])
def test_podman_and_slurm_validate_a_finished_model(consortium, podman, slurm, is_external):
    training = describe_job("trained", IMAGE, _SCORES, {IN_CLUSTER: None}, workflow={"rounds": 1})
    with consortium.submit(training) as trained:
        trained.complete()
        spec = {
            "workflow": {"rounds": 0, "options": {"evaluate": True}},
            "model": {"initial": {"fromJob": trained.name}},
        }
        validation = describe_job("validated", IMAGE, _SCORES, dict.fromkeys((podman.name, slurm.name)), **spec)
        for site in validation["spec"]["sites"]:
            site["evaluateOnly"] = is_external
        with consortium.submit(validation) as job:
            job.complete()
            status = read_status(job.run / STATUS_FILE)
    metrics = status.external_pooled[0].metrics if is_external else status.metrics
    assert metrics["mae"] == pytest.approx(13.55)  # the distance of 1 from 0 to 19, and from 10 to 29
    assert not status.warnings


_CONNECTS_WHEN_STOPPED = f"""
import signal, threading
import numpy, fedjob
from fedjob import Client
stopped = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopped.set())
print("loading the data", flush=True)
stopped.wait()
{STEADY}"""


@contextlib.contextmanager
def requiring_approval(consortium, machine, **fields):
    """Give the cluster's site, or else a machine, a policy under which every job waits for a person."""
    rule = {"name": "manual", "images": [{"repository": IMAGE.rpartition(":")[0]}], "inlineCode": "Allow"}
    rules = [rule | {"anyEnv": True, **fields}]
    if machine is None:
        place = names.SITE_POLICY, TEAM, "default"
        before = consortium.cluster.admin.get(*place)["spec"]["rules"]
        consortium.cluster.admin.patch(*place, {"spec": {"rules": rules}})
        try:
            yield
        finally:
            consortium.cluster.admin.patch(*place, {"spec": {"rules": before}})
        return
    usual = machine.host.write("usual.yaml", (machine.home / "site.yaml").read_text())
    settings = yaml.safe_load(usual.read_text())
    settings["policy"]["rules"] = rules
    machine.run("apply", machine.host.write("manual.yaml", yaml.safe_dump(settings)))
    try:
        yield
    finally:
        machine.run("apply", usual)


# It needs the machines' registries, which the later tests end with a reboot.
@pytest.mark.security
@pytest.mark.parametrize(
    "kind", ["podman", *(pytest.param(kind, marks=pytest.mark.nightly) for kind in ("cluster", "slurm"))]
)
def test_the_hub_gets_nothing_of_a_study_that_is_withdrawn_while_its_script_loads(consortium, podman, slurm, kind):
    machine = {"cluster": None, "podman": podman, "slurm": slurm}[kind]
    decide = machine.run if machine else lambda *words: podman.run_at_hub(*words, "-n", TEAM)
    image = consortium.pin_image(machine)
    study = {"title": f"Withdrawn at {kind}", "scope": {"maxJobs": 2}}
    sites = {machine.name if machine else IN_CLUSTER: None}
    document = describe_job("late", image, _CONNECTS_WHEN_STOPPED, sites, study=study)

    def is_loading():
        return "loading the data" in machine.read_logs(job.name) if machine else job.printed(IN_CLUSTER, "loading")

    with requiring_approval(consortium, machine), consortium.submit(document) as job:
        job.wait("to wait for approval", lambda: "NeedsApproval" in str(job.raw.get("status")))
        digest = json.loads(decide("approvals", job.name, "-o", "json"))["studyApproval"]["digest"]
        [approval] = set(re.findall(r"study-\w+", decide("approve", job.name, "--digest", digest, "--timeout=60s")))
        job.wait("to load its data", is_loading)
        volume = job.run.parent

        decide("deny", approval, "--reason=no consent", "--yes", "--timeout=60s")
        assert not (machine.host.find_processes(SUPERVISOR) if machine else job.pods(names.CLIENT))
        assert not daemons.list_batch_jobs(slurm.host)
        job.wait("to wait for a new approval", lambda: "no consent" in str(job.raw["status"]["sites"]))
        assert job.completed_rounds == 0
        assert [path for path in volume.rglob("*") if path.is_file() and path.stat().st_size > 100_000] == []


def _asks_all_sites(job):
    return {site.get("reason") for site in job.raw.get("status", {}).get("sites", ())} == {"NeedsApproval"}


@pytest.mark.nightly
@pytest.mark.parametrize("command", ["submit", "kubectl"])
def test_a_study_of_two_steps_takes_one_approval_at_each_kind_of_site(consortium, podman, slurm, tmp_path, command):
    sites = [IN_CLUSTER, PODMAN, SLURM]
    name = f"steps-{command}"
    jobs = stepped_study.describe_steps(sites, name, {"image": IMAGE})
    del jobs[0]["spec"]["sites"][-1]  # Slurm starts a script for each task, which statistics do not support
    jobs[1]["spec"]["privacy"] = MASKS
    deciders = [lambda *words: podman.run_at_hub(*words, "-n", TEAM), podman.run, slurm.run]
    with contextlib.ExitStack() as stack:
        for machine in (None, podman, slurm):
            stack.enter_context(requiring_approval(consortium, machine, workflows=["Statistics", "FedAvg"]))
        if command == "kubectl":  # with a base model, which shares the init container with the inputs
            base = resolve(Base(path=str(write_base(tmp_path / "base"))), tmp_path).spec.model_dump(exclude_none=True)
            jobs[1]["spec"]["model"] = {"base": base}
            for job in jobs:
                job["spec"]["study"] = {"title": name, "steps": [f"{name}-first", name]}
            consortium.cluster.plane.kubectl(
                "apply", "-n", TEAM, "-f", str(stepped_study.write(tmp_path / "job.yaml", jobs))
            )
            podman.run_at_hub("upload", name, "--base", "-n", TEAM)
        else:
            podman.run_at_hub("submit", str(stepped_study.write(tmp_path / "job.yaml", jobs)), "-n", TEAM)
        steps = [Submitted(consortium.cluster, job["metadata"]["name"]) for job in jobs]
        for step in steps:
            stack.callback(step.delete)
        for step in steps:
            step.wait("to ask all sites", partial(_asks_all_sites, step))

        for decide in deciders:
            shown = json.loads(decide("approvals", name, "-o", "json"))
            expected = ["FedAvg"] if decide == slurm.run else ["Statistics", "FedAvg"]
            assert [step["workflow"] for step in shown["steps"]] == expected
            decide("approve", name, "--digest", shown["studyApproval"]["digest"], "--timeout=60s")
        for step in steps:
            step.complete()

        [pinned] = steps[1].raw["status"]["inputs"]
        for decide in deciders:
            assert pinned["digest"] in decide("audit", "show", "--job", name, "-o", "json")
        podman.run_at_hub("export", name, str(tmp_path / "model"), "--raw", "-n", TEAM)
    assert load_file(tmp_path / "model/model.safetensors")["w"] == pytest.approx(
        [stepped_study.compute_mean(sites[:2])]
    )
    assert json.loads((tmp_path / "model/lineage.json").read_text())["inputs"][0]["digest"] == pinned["digest"]
    assert (tmp_path / "model/inputs/pooled/statistics.json").exists()


@pytest.mark.nightly
@pytest.mark.timeout(1500)
def test_a_masked_job_gives_the_bytes_of_a_local_run_although_containers_and_services_are_killed(
    consortium, podman, slurm, tmp_path
):
    sites = {IN_CLUSTER: None, PODMAN: DATA, SLURM: DATA}
    document = describe_job("machines", IMAGE, STEADY, sites, workflow={"rounds": 3}, privacy=MASKS)
    for each in document["spec"]["sites"]:
        each["args"] = ["--keep"]
    expected = train_locally(document, tmp_path)
    earlier_batch_jobs = {each.split()[0] for each in daemons.list_batch_jobs(slurm.host, "all")}

    with consortium.submit(document) as job:
        # Round 1: the services die. Container and batch job go on, and are adopted.
        for site in (podman, slurm):
            site.await_training(job, 0)
            site.host.kill(SERVICE)
            site.start_service()
        slurm.gate.let(1)
        until("an empty queue while the site waits for others", lambda: not daemons.list_batch_jobs(slurm.host))
        job.wait("to show the time in the queue", lambda: "in the Slurm queue" in str(job.raw["status"]["sites"]))
        assert job.completed_rounds == 0
        podman.gate.let(1)

        # Round 2: the containers die. The batch job goes on.
        for site, process in ((podman, SCRIPT_PROCESS), (slurm, RESIDENT_PROCESS)):
            site.await_training(job, 1)
            assert site.count_starts(job, 0) == 1
            site.host.kill(process)
        podman.await_training(job, 1, starts=2)
        for site in (podman, slurm):
            site.gate.let(2)

        # Round 3: both die.
        for site, process in ((podman, SCRIPT_PROCESS), (slurm, RESIDENT_PROCESS)):
            site.await_training(job, 2)
            site.host.kill(SERVICE)
            site.host.kill(process)
            site.gate.let(3)
            site.start_service()
        job.complete()
        assert job.model() == expected
        podman.run_at_hub("audit", "verify", "-n", job.namespace)  # of the site in the cluster; it exits with 0

    batch_jobs = [
        each for each in daemons.list_batch_jobs(slurm.host, "all") if each.split()[0] not in earlier_batch_jobs
    ]
    assert len([each for each in batch_jobs if "train" in each]) == 3, batch_jobs
    for site in (podman, slurm):
        assert "training round 2" in site.run("logs", job.name)
        assert "intact" in site.run("audit", "verify")
    until("the containers to go", lambda: not [*podman.home.glob("pods/*"), *slurm.home.glob("pods/*")])


@pytest.mark.security
def test_a_script_reaches_neither_the_key_nor_other_jobs_nor_the_network(consortium, podman, slurm):
    document = describe_job("curious", IMAGE, CURIOUS, {PODMAN: DATA, SLURM: DATA}, trainer={"sharedMemory": "96Mi"})
    for site, entry in zip((podman, slurm), document["spec"]["sites"], strict=True):
        entry["args"] = ["9780", consortium.address, str(site.home / "site.db")]
        for folder in ("state", "outputs", "audit"):
            site.host.write(f"{site.home}/jobs/{folder}/other-job/of-another-job", "private")
    with consortium.submit(document) as job:
        job.complete()

    for site in (podman, slurm):
        site.run("download", job.name, "-o", "curious")
        [found] = (site.host.home / "curious").rglob("facts.json")
        assert not (found.parent / "link").exists()
        facts = json.loads(found.read_text())
        assert facts["data"] == "age\n61\n"
        assert not [path for path in facts["files"] if re.search("site.db|join-code|of-another-job|records", path)]
        assert facts["writable"] == [".", "~", "/tmp", "/dev/shm"]
        assert site is slurm or facts["sharedMemoryBytes"] == 96 << 20
        assert (facts["interfaces"], facts["reached"]) == (["lo"], [])
        assert not [command for command in facts["processes"] if "fedjob_site" in command]
        assert not [name for name in facts["variables"] if name.startswith("SLURM")]
        if site is slurm:  # which allocates one CPU, and does not confine the script to it
            assert facts["variables"]["OMP_NUM_THREADS"] == "1"
        assert facts["user"] == UID
        assert facts["keys"] == ([] if site is slurm else ["/run/fedjob/tls/tls.key"])  # that of this job


_NOISED = """
import os, time
import fedjob
fedjob.init()
while (model := fedjob.receive()) is not None:
    print("training round", model.current_round, flush=True)
    while model.current_round and not os.path.exists(os.environ["FEDJOB_DATA"] + "/open"):
        time.sleep(0.05)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}))
"""


@pytest.mark.security
def test_a_rehearsal_reads_the_real_data_and_sends_approves_and_charges_nothing(consortium, podman):
    confined = f"import os\nassert os.listdir('/sys/class/net') == ['lo'] and not os.path.exists('{podman.home}')\n"
    script = f"{confined}print(open(os.environ['FEDJOB_DATA'] + '/table.csv').read()){_NOISED}"
    files = {"train.py": script, "first.py": confined + "import numpy as np\nmodel = {'w': np.zeros(9, np.float32)}"}
    document = describe_job(
        "rehearsed", IMAGE, script, {PODMAN: BUDGETED_DATA},
        trainer={"files": files}, model={"initial": {"object": "first:model"}},
        privacy={"differential": {"unit": "Site", "epsilon": 3, "clip": 1}},
    )  # fmt: skip

    with consortium.submit(document) as job:
        job.wait("to wait for approval", lambda: "NeedsApproval" in str(job.raw.get("status")))
        budgets = until("the ledger", lambda: podman.read_status()["budgets"])
        podman.run("rehearse", job.name, "--set", "model.initial.object=first:model")
        [folder] = podman.home.glob("jobs/rehearsals/*/rehearsed-01")
        assert (folder / "model.safetensors").exists()
        assert "age\n61\n" in (folder / f"logs/{PODMAN}.log").read_text()
        assert "NeedsApproval" in str(job.raw["status"])
        assert job.completed_rounds == 0
        assert podman.read_status()["budgets"] == budgets
        assert not list(podman.home.glob("jobs/*/*rehearsed*"))
        assert "rehearsal" not in podman.host.run("podman", "ps", "--all").stdout

        podman.run("deny", job.name, "--reason=consent", "--yes")
        assert "the site does not allow it" in podman.run("rehearse", job.name, code=2)


@pytest.mark.security
def test_a_job_under_a_budget_waits_for_approval_and_is_charged_once_although_the_power_fails(consortium, podman):
    files = {"train.py": _NOISED, "first.py": "import numpy as np\nmodel = {'w': np.zeros(1000, np.float32)}"}
    document = describe_job(
        "budgeted", IMAGE, _NOISED, {PODMAN: BUDGETED_DATA},
        workflow={"rounds": 2}, trainer={"files": files}, model={"initial": {"object": "first:model"}},
        privacy={"differential": {"unit": "Site", "epsilon": 3, "clip": 1}},
    )  # fmt: skip
    document["spec"]["sites"][0]["examples"] = 100

    with consortium.submit(document) as job:
        job.wait("to wait for approval", lambda: "NeedsApproval" in str(job.raw.get("status")))
        assert not any((podman.home / "pods").glob("*"))
        review = podman.run("approvals", job.name)
        assert str(podman.host.folder / BUDGETED_DATA) in review
        [digest] = set(re.findall(r"--digest (\w+)", review))
        podman.run("approve", job.name, "--digest", digest)
        podman.await_training(job, 1)
        table = podman.host.folder / BUDGETED_DATA / "table.csv"
        aside = table.rename(podman.host.folder / table.name)  # as if its file server came up later
        podman.reboot()
        job.wait("to wait for its data", lambda: "may not be mounted yet" in str(job.raw["status"]))
        assert podman.count_starts(job, 1) == 1
        assert "if it is meant to be empty" in str(podman.read_status())
        aside.rename(table)
        podman.await_training(job, 1, starts=2)
        (podman.host.folder / BUDGETED_DATA / "open").touch()
        job.complete()
        assert podman.count_starts(job, 0) == 1
        assert job.raw["status"]["sites"][0].get("restarts", 0) == 0
    assert "ε 3/8" in podman.read_status()["budgets"]
    assert "intact" in podman.run("audit", "verify")


@pytest.mark.security
def test_a_denial_stops_a_job_without_the_service_and_no_interruption_costs_a_restart(consortium, podman, slurm):
    script = f"import signal, sys\nsignal.signal(signal.SIGTERM, lambda *_: sys.exit(0))\n{STEADY}"
    sites = podman, slurm
    for site in sites:
        site.gate.let(0)
    document = describe_job("stopped", IMAGE, script, {PODMAN: DATA, SLURM: DATA}, failurePolicy={"siteRestarts": 0})
    with consortium.submit(document) as job:
        slurm.await_training(job, 0)
        daemons.preempt(slurm.host)
        slurm.await_training(job, 0, starts=2)
        job.wait("to name the cause", lambda: "the batch job was preempted" in str(job.raw["status"]))
        podman.await_training(job, 0)
        podman.host.run("podman", "stop", "--all")
        podman.await_training(job, 0, starts=2)

        for site in sites:
            site.host.kill(SERVICE)
            said = site.run("deny", job.name, "--reason=consent", "--yes", "--timeout=1s", code=4)
            assert "stopping the job's script" in said
            assert "not confirmed the denial" in str(site.read_status())
        until("the scripts to end", lambda: not any(site.host.find_processes("train.py") for site in sites))
        until("an empty queue", lambda: not daemons.list_batch_jobs(slurm.host))
        until("the relays to end", lambda: not any(site.host.find_processes(SUPERVISOR) for site in sites))
        for site in sites:
            site.start_service()
        # The first denial that arrives fails the job, whose status may then never show the second.
        until("the hub to learn of a denial", lambda: "consent" in str(job.raw["status"]["sites"]), 120)
        until("both confirmations", lambda: all("not confirmed" not in str(site.read_status()) for site in sites), 120)
        assert [site.count_starts(job, 0) for site in sites] == [2, 2]
        assert [each.get("restarts", 0) for each in job.raw["status"]["sites"]] == [0, 0]


@pytest.mark.nightly
def test_a_task_waits_until_its_compute_node_has_the_data_and_starts_containers(consortium, slurm):
    slurm.gate.let(1)
    data = slurm.host.folder / DATA
    aside = data.rename(data.with_name("unmounted"))
    document = describe_job("unmounted", IMAGE, STEADY, {SLURM: DATA}, failurePolicy={"siteRestarts": 0})
    with consortium.submit(document) as job:
        job.wait("to name the cause", lambda: "missing or empty on the compute node" in str(job.raw.get("status")))
        settings = f"{os.environ[host.APPTAINER]}/../etc/apptainer"
        slurm.host.run("mount", "-t", "tmpfs", "none", settings, root=True)
        aside.rename(data)
        job.wait("to name the next cause", lambda: "Apptainer could not start" in str(job.raw["status"]))
        slurm.host.run("umount", settings, root=True)
        job.complete()


@pytest.mark.nightly
def test_slurm_refuses_by_name_and_a_deleted_job_leaves_no_batch_job(consortium, slurm):
    refused = describe_job("corrected", IMAGE, STEADY, {SLURM: DATA, IN_CLUSTER: None}, workflow={"type": "SCAFFOLD"})
    with consortium.submit(refused) as job:
        until("the refusal", lambda: "SCAFFOLD needs the client's correction" in str(job.raw.get("status")))

    daemons.set_partition(slurm.host, "DOWN")
    try:
        with consortium.submit(describe_job("queued", IMAGE, STEADY, {SLURM: DATA})) as job:
            shown = partial(slurm.run_at_hub, "status", job.name, "-n", job.namespace)
            job.wait("to be queued", lambda: "(PartitionDown)" in str(job.raw.get("status")))
            assert "in the Slurm queue for" in " ".join(shown().split())
            assert len(daemons.list_batch_jobs(slurm.host)) == 1
        until("an empty queue", lambda: not daemons.list_batch_jobs(slurm.host))
    finally:
        daemons.set_partition(slurm.host, "UP")


@pytest.mark.security
def test_a_revoked_machine_stops_training_and_is_not_healthy(consortium, podman):
    podman.gate.let(0)
    document = describe_job("revoked", IMAGE, STEADY, {PODMAN: DATA, IN_CLUSTER: None}, workflow={"quorum": 1})
    with consortium.submit(document) as job:
        podman.await_training(job, 0)
        assert "fedjob_operator" in podman.fetch("/metrics")[1]
        podman.run_at_hub("site", "revoke", PODMAN)
        until("the script to end", lambda: not podman.host.find_processes(SCRIPT_PROCESS), 90)
        status, why = podman.fetch("/healthz")
        assert (status, "NotApproved" in why) == (500, True)
        until("the status", lambda: not podman.read_status()["isConnected"])
        assert "NotApproved" in podman.run("status", code=1)
