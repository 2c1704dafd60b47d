"""The job with which a server's state was last used, and what a new attempt keeps of that state.

A round's journal names results by task number and site. Replayed with other sites or other code, it would give them to
the wrong task, or mix two versions of a script in one mean. So each attempt compares its job before it reads any state.
"""

from __future__ import annotations

import contextlib
import json
import logging
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ...api import FederatedJob, JobSpec
from ...api.config import ServerConfig
from ...api.v1alpha1.defects import KINDS
from ...base.files import atomic_write, exists, list_matches, remove_temporary
from ...base.text.formatting import round_text
from ...errors import JobFailed, StateError
from ...jobfile.changes import Change, Repeats, changes, explain_refusals, repeated
from ...model.task_kinds import TRAIN
from ...privacy import attempt_settings
from ...privacy.secure_aggregation.settings import masking_of
from ...privacy.secure_aggregation.tasks import OPEN, SECOND_SUM
from ...telemetry.records import HISTORY_FILE, STATISTICS_FILE, STATUS_FILE, read_history
from ...telemetry.table_csv import DERIVED_FILES, TABLES_FILE
from . import opened_round, sent_tasks
from .job_record import JobRecord
from .journal import Journal
from .warnings import WARNINGS_FILE

FILE = "attempt.json"
_CHECKPOINT = "checkpoint"
# Only the server finds these, after the updates have arrived. A site holds back an update in which it finds a defect.
_DEFECTS_OF_UPDATES = ("InputsDiffer", "NegativeVariance", "BuffersClipped")
log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Attempt:
    """An attempt that has used the state.

    began_again: it or an earlier one has discarded completed rounds. scripts: see `begin`.
    earlier_privacy: the settings of the rounds that began before it; None if they were not recorded.
    defect: the reason of the one on which it has failed, once a later attempt has read that.
    """

    number: int
    job: FederatedJob
    workflow_code: str = ""
    began_again: bool = False
    scripts: str = ""
    earlier_privacy: attempt_settings.Settings | None = None
    defect: str = ""


def read(state: Path) -> Attempt | None:
    """Return the last attempt; None if it is unknown, as after a server of an earlier release."""
    try:
        saved = json.loads((state / FILE).read_bytes())
        job = FederatedJob.model_validate(saved["job"])
        code, scripts = str(saved["workflowCode"]), str(saved["scripts"])
        earlier = attempt_settings.parse(saved["earlierPrivacy"]) if "earlierPrivacy" in saved else None
        defect = str(saved.get("defect", ""))
        return Attempt(int(saved["attempt"]), job, code, bool(saved["beganAgain"]), scripts, earlier, defect)
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError) as e:
        log.warning("%s: damaged: %s; ignoring it", state / FILE, type(e).__name__)
        return None


def write(state: Path, attempt: Attempt) -> None:
    """Record an attempt. On a full disk it stays unknown, which at worst repeats a round."""
    path, job = state / FILE, attempt.job.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    saved = {"attempt": attempt.number, "job": job, "workflowCode": attempt.workflow_code, "scripts": attempt.scripts}
    if attempt.earlier_privacy is not None:
        saved["earlierPrivacy"] = {field: sorted(values) for field, values in attempt.earlier_privacy.items()}
    if attempt.defect:
        saved["defect"] = attempt.defect
    try:
        remove_temporary(path)
        atomic_write(path, json.dumps({**saved, "beganAgain": attempt.began_again}).encode())
    except OSError:
        path.unlink(missing_ok=True)


def begin(config: ServerConfig, scripts: str = "") -> None:
    """Discard what the last attempt has left and this one must not use; nothing if this one has begun already.

    scripts: digest of the code that a local run has beside its job file.
    Raises JobFailed, having discarded nothing, if the job cannot go on as it is; and OSError.
    """
    last = read(config.state)
    if last is not None and last.number == config.attempt:
        return
    failed = _has_failed(config, last)
    earlier = _privacy_until_now(config, last)  # before an open round is discarded
    if last is None:
        what = _choose_repeats_without_record(config, failed=failed)
    else:
        last = _note_defect(config.state, last)
        what = repeated(_changes(config, last, scripts), config.job.spec, failed=failed)
        _require_same_protections(config, last)
        _require_replaceable_updates(config, last)
    if what in ("", "LastTask") and _is_open_round_unusable(config, last, scripts):
        what = "OpenRound"
    if what:
        _repeat(config, what, last)
    began_again = what == "AllRounds" or (last is not None and last.began_again)
    write(config.state, Attempt(config.attempt, config.job, _join_workflow_code(config), began_again, scripts, earlier))


def _choose_repeats_without_record(config: ServerConfig, *, failed: bool) -> Repeats:
    """Return what runs again after an unknown attempt, since which anything may have changed."""
    is_resumed = failed or config.continued_after
    if not (is_resumed and exists(config.state / _CHECKPOINT)):
        return ""
    return "OpenRound" if config.job.spec.workflow.traits.has_model else "AllRounds"


def _is_open_round_unusable(config: ServerConfig, last: Attempt | None, scripts: str) -> bool:
    """Return whether the open round must start again, although no change of the job asks for that by itself."""
    spec = config.job.spec
    if last is not None and last.defect:
        return True  # any of its updates may have the defect
    if last is not None and spec.privacy.masks and _roster_settings(last.job.spec) != _roster_settings(spec):
        return True
    return sent_tasks.have_diverged(config.state) or _may_have_unusable_updates(spec, last, scripts)


def _require_same_protections(config: ServerConfig, last: Attempt) -> None:
    """Raise JobFailed if a job that has completed rounds resumes with a weaker protection, and does not accept that."""
    if exists(config.run / HISTORY_FILE):
        attempt_settings.require_same_protections(last.job.spec, config.job.spec)


def _require_replaceable_updates(config: ServerConfig, last: Attempt) -> None:
    """Raise JobFailed if the open round would count the updates in which the last attempt has found a defect."""
    spec = config.job.spec
    if last.defect not in _DEFECTS_OF_UPDATES or _tolerates_defect(last, spec):
        return
    folders = sorted(list_matches(config.state, "round-*"))
    records = _read_last_journal(folders)
    if spec.privacy.differential is not None and _has_asked(records, TRAIN.name):
        why = "sites send the same noised updates again, because new ones would cost epsilon"
    elif spec.privacy.masks and _has_asked(records, OPEN.name):
        why = f"sites open only one secure sum a round. {SECOND_SUM}"
    else:
        return
    found = f"the updates of {round_text(_number(folders[-1]))} have the defect {last.defect}"
    raise JobFailed("ChangeRefused", f"{found}; accept it, or start a new job: {why}")


def _tolerates_defect(last: Attempt, spec: JobSpec) -> bool:
    """Return whether a job has changed so that the same updates may pass."""
    before = last.job.spec
    added = set(spec.accept or ()).difference(before.accept or ())
    has_other_step = spec.workflow.model_dump()["options"] != before.workflow.model_dump()["options"]
    is_cured_at_server = last.defect == "NegativeVariance" and has_other_step
    return is_cured_at_server or any(entry.reason == last.defect for entry in added)


def _may_have_unusable_updates(spec: JobSpec, last: Attempt | None, scripts: str) -> bool:
    """Return whether the open round may have updates of fedjob 0.2 or earlier that this release cannot use.

    Their messages between sites are not encrypted, their held updates have no origin, and they rounded buffers like
    weights. Those releases recorded no attempt; a local run restores it from the job file, but without a digest
    of the scripts.
    """
    was_recorded = last is not None and (bool(last.scripts) or not scripts)
    if was_recorded:
        return False
    return spec.workflow.traits.sites_exchange_messages or spec.model.exchange.dtype != "Keep"


def _join_workflow_code(config: ServerConfig) -> str:
    return "\n".join((config.workflow_code, *config.workflow_siblings.values()))


def earlier_privacy(config: ServerConfig) -> attempt_settings.Settings:
    """Return the privacy settings of the rounds that earlier attempts have begun."""
    if config.attempt == 1:
        return {}
    attempt = read(config.state)
    if attempt is None or attempt.number != config.attempt:  # it was refused, or could not be recorded
        return _privacy_until_now(config, attempt)
    return _privacy_before(attempt)


def _privacy_before(attempt: Attempt) -> attempt_settings.Settings:
    if attempt.earlier_privacy is not None:
        return attempt.earlier_privacy
    return {} if attempt.number == 1 else attempt_settings.UNKNOWN


def _privacy_until_now(config: ServerConfig, last: Attempt | None) -> attempt_settings.Settings:
    """Return the privacy settings of all rounds that have begun. The server has seen results of an open round too."""
    has_begun = exists(config.run / HISTORY_FILE) or any(list_matches(config.state, "round-*"))
    if last is None:
        return attempt_settings.UNKNOWN if has_begun else {}
    if not has_begun:
        return last.earlier_privacy or {}
    return attempt_settings.merge(_privacy_before(last), attempt_settings.of_job(last.job.spec))


def _note_defect(state: Path, last: Attempt) -> Attempt:
    """Record the defect on which a model's training has failed, because a rejected attempt replaces the job's result."""
    end = None
    with contextlib.suppress(StateError):  # the server reports it
        end = JobRecord(state, last.number).result("")
    if end is None or end.reason not in KINDS or not last.job.spec.workflow.traits.starts_from_model:
        return last
    noted = replace(last, defect=end.reason)
    write(state, noted)
    return noted


def _has_failed(config: ServerConfig, last: Attempt | None) -> bool:
    """Return whether the last attempt has failed. The operator may have ended it without its server's knowing."""
    since = last.number if last else config.attempt - 1
    with contextlib.suppress(StateError):  # the server reports it
        ends = (JobRecord(config.state, number).result("") for number in {since, config.attempt - 1})
        if any(end is not None and not end.complete for end in ends):
            return True
    return 0 < since <= config.continued_after


def _changes(config: ServerConfig, last: Attempt, scripts: str) -> list[Change]:
    completed = 0
    with contextlib.suppress(ValueError):  # the server reports a damaged history
        completed = sum(record.kind == "Train" for record in read_history(config.run / HISTORY_FILE))
    found = changes(last.job, config.job, completed, has_sums=has_masked_sums(config.state, last.job.spec))
    if last.workflow_code != _join_workflow_code(config) or (scripts and last.scripts not in ("", scripts)):
        found.append(Change("scripts", "former", "edited", "an unfinished round starts again", repeats="OpenRound"))
    if refused := explain_refusals(found):
        raise JobFailed("ChangeRefused", refused)
    for change in found:
        log.info("changed since attempt %d: %s", last.number, change.text)
    return found


def has_masked_sums(state: Path, spec: JobSpec) -> bool:
    """Return whether a site has answered more than the roll call in the open round of a masked job without a model."""
    if spec.workflow.traits.has_model or not spec.privacy.masks:
        return False
    records = _read_last_journal(sorted(list_matches(state, "round-*")))
    answered_kinds = {record["ask"][0] for record in records if record["event"] == "accepted"}
    return len(answered_kinds) > 1


def _read_last_journal(folders: list[Path]) -> list[dict[str, Any]]:
    for folder in folders[-1:]:
        with contextlib.suppress(StateError), contextlib.closing(Journal(folder)) as journal:
            return journal.records
    return []


def _repeat(config: ServerConfig, what: Repeats, last: Attempt | None) -> None:
    folders = sorted(list_matches(config.state, "round-*"))
    if what == "LastTask" or (config.job.spec.privacy.masks and _is_being_opened(config, folders, last)):
        for folder in folders:
            with contextlib.suppress(StateError), contextlib.closing(Journal(folder)) as journal:
                journal.reopen_last_task()
        return
    for folder in folders:
        log.info("%s starts again, without the results that it had", round_text(_number(folder)))
        shutil.rmtree(folder)
    if what == "AllRounds":
        for result in (config.run / STATISTICS_FILE, config.run / TABLES_FILE):
            if exists(result):
                result.rename(result.with_stem(f"{result.stem}-attempt-{config.attempt - 1}"))
        others = (config.state / WARNINGS_FILE, config.run / HISTORY_FILE, config.run / STATUS_FILE)
        derived = (config.run / name for name in DERIVED_FILES)
        for path in (*derived, *list_matches(config.state / _CHECKPOINT, "*"), *others):
            path.unlink(missing_ok=True)


def _is_being_opened(config: ServerConfig, folders: list[Path], last: Attempt | None) -> bool:
    """Return whether the open round has asked for its secure sum: sites open no other one of that round.

    Raises JobFailed if its roster would change, as the sites would refuse that. With noise, the server discards
    such a round instead.
    """
    records = _read_last_journal(folders)
    if not _has_asked(records, OPEN.name):
        return False
    now = {site.name for site in config.job.spec.training_sites}
    journalled = {record["site"] for record in records if "site" in record}
    then = {site.name for site in last.job.spec.training_sites} if last else now | journalled
    spec, number = config.job.spec, _number(folders[-1])
    if then == now and (last is None or _roster_settings(last.job.spec) == _roster_settings(spec)):
        return True
    if spec.privacy.differential is None:
        sites = f"spec.sites: {{}} with the former sites ({', '.join(sorted(then))})"
        text = sites if then != now else "spec.workflow: {} with the former sample, quorum and weighting"
        why = f"{round_text(number)} has begun to open its secure sum, and sites open only one sum a round; complete it"
        raise JobFailed("ChangeRefused", f"{text.format(why)} first. {SECOND_SUM}")
    opened_round.note(config.state, number)
    return False


def _has_asked(records: list[dict[str, Any]], kind: str) -> bool:
    return any(record.get("ask", [""])[0] == kind for record in records)


def _roster_settings(spec: JobSpec) -> tuple[object, ...]:
    """Return what a roster depends on, beside the sites and their updates."""
    workflow, weighting = spec.workflow, spec.workflow.model_dump()["options"].get("weighting")
    sample = (workflow.clients_per_round, workflow.seed) if workflow.clients_per_round else None
    return sample, masking_of(spec.privacy, workflow, len(spec.training_sites)), weighting


def _number(folder: Path) -> int:
    return int(folder.name.partition("-")[2])
