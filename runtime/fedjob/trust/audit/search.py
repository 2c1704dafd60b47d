"""The entries of an audit log that tell the story of a study.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from .chain import Entry


def select_study(entries: Sequence[Entry], search: str, known: Iterable[str] = ()) -> list[Entry]:
    """Return the entries about the studies whose title or ethics reference contains a text, or that have this ID.

    known: UIDs of jobs and IDs of approvals that also count, as when the entries with their titles are archived.
    """
    decisions = [each for each in entries if each.writer == "operator" and each.event in ("decision", "study")]
    named = [each for each in decisions if _names_study(each, search)]
    subjects = {*known, *(subject for each in named for subject in _list_subjects(each))}

    # Each step of a study has an approval with its own ID, and the ID of any step stands for all.
    of_step = [each.facts for each in named if each.facts.get("study") == search and "title" in each.facts]
    studies = {(str(facts["title"]), str(facts.get("namespace"))) for facts in of_step}
    for title, team in studies:
        subjects |= find_jobs(decisions, title, team)

    # The entry of an approval may lack the ethics reference, but has the digest of the job that was reviewed.
    digests = {str(each.facts["digest"]) for each in named if "digest" in each.facts}
    approvals = (each for each in decisions if each.event == "study" and str(each.facts.get("digest")) in digests)
    subjects |= {str(each.facts.get("study")) for each in approvals}

    def is_of_study(entry: Entry) -> bool:
        is_its_charge = entry.event == "charge" and str(entry.facts.get("digest")) in digests
        return is_its_charge or not subjects.isdisjoint(_list_subjects(entry))

    return list(filter(is_of_study, entries))


def find_jobs(entries: Iterable[Entry], title: str, team: str) -> set[str]:
    """Return the UIDs of the jobs that a team has sent under this title."""
    decisions = (each.facts for each in entries if (each.writer, each.event) == ("operator", "decision"))
    of_team = (facts for facts in decisions if facts.get("namespace") == team)
    return {str(facts.get("jobUID")) for facts in of_team if fold(str(facts.get("title"))) == fold(title)}


def read_job_uid(entry: Entry) -> str:
    """Return the UID of the job that an entry is about, "" if it is about none."""
    if entry.writer == "client":  # a script can write any fact
        return "".join(entry.chain.split("/")[2:-1])
    return str(entry.facts.get("jobUID", ""))


def contains(texts: Iterable[object], search: str) -> bool:
    """Return whether one of some texts contains a search, whatever their case and white space."""
    return any(fold(search) in fold(str(text)) for text in texts if text)


def fold(text: str) -> str:
    """Return a text without differences of case and white space."""
    return " ".join(text.casefold().split())


def _names_study(entry: Entry, search: str) -> bool:
    facts = entry.facts
    return facts.get("study") == search or contains((facts.get("title"), facts.get("ethicsReference")), search)


def _list_subjects(entry: Entry) -> list[str]:
    study = entry.facts.get("study", "") if entry.writer == "operator" else ""
    return [subject for subject in (read_job_uid(entry), str(study)) if subject]
