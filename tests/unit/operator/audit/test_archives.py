"""Archives of the operator's log: from its segments to a file, and what `fedjob audit verify` makes of that file."""

from __future__ import annotations

import gzip
from datetime import UTC, datetime

import pytest
from typer.testing import CliRunner

from fedjob.cli.commands import app
from fedjob.state import audit_archive
from fedjob.trust.audit import archives, chain
from fedjob_operator.controllers.audit import archiving, status
from fedjob_operator.controllers.audit.news import News
from fedjob_operator.controllers.audit.segments import Segment
from fedjob_operator.resources.audit_health import AuditHealth

NOW = datetime(2030, 1, 1, tzinfo=UTC)


class Site:
    """A log in a folder: archives, and the live segments in one file."""

    def __init__(self, folder):
        self.folder, self.head, self.hashes = folder, chain.Head("operator/a/1"), []
        self.claim = folder / "claim"
        self.claim.mkdir()

    def segment(self, *entries):
        """Return the text of the next segment."""
        made = Segment(1, self.head).extended(NOW, entries or [News("decision", {"job": "a"})] * 3)
        self.head = made.head
        self.hashes += [chain.read(line).hash for line in made.text.splitlines()]
        return made.text

    def archive(self, *texts):
        """Return the file and the segment with its entry."""
        batch, sources = archiving.Batch(), []
        for text in texts:
            batch.add(len(self.hashes) + len(sources), text)
            sources.append(self.folder / f"segment-{len(sources)}")
            sources[-1].write_text(text)
        archive = batch.archive_on("logs")
        audit_archive.write(self.claim / archive.file, archive.digest, sources)
        return self.claim / archive.file, self.segment(News(archives.EVENT, archive.facts))

    def verify(self, live, *words):
        """Run the command on live segments and further arguments."""
        (self.folder / "live.jsonl").write_text(live)
        words = ["audit", "verify", str(self.folder / "live.jsonl"), *map(str, words)]
        return CliRunner().invoke(app, words, catch_exceptions=False)


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def edited(change):
    return lambda data: gzip.compress(b"".join(change(gzip.decompress(data).splitlines(keepends=True))))


def rewritten(lines):
    entry = chain.following(chain.read(lines[0]).head, NOW, "decision", {"job": "other"})
    return [lines[0], entry.line.encode(), *lines[2:]]


@pytest.mark.parametrize(
    "damage",
    [
        lambda _: b"",
        lambda data: data[:-40],
        edited(lambda lines: lines[:-1]),
        edited(lambda lines: lines[1:]),
        edited(lambda lines: [*lines[:2], *lines[3:]]),
        edited(lambda lines: [lines[0].replace(b'"a"', b'"b"'), *lines[1:]]),
        edited(rewritten),
    ],
)
def test_a_damaged_archive_is_named(site, damage):
    file, live = site.archive(site.segment(), site.segment())
    assert site.verify(live, site.claim, "--head", site.hashes[1]).exit_code == 0
    file.write_bytes(damage(file.read_bytes()))
    result = site.verify(live, site.claim)
    assert result.exit_code == 1
    assert f"archive {file.name} on the claim logs: missing, truncated or altered" in result.stderr


def test_an_archive_names_the_one_before_which_may_be_moved_away(site):
    first, naming_first = site.archive(site.segment())
    _, live = site.archive(naming_first, site.segment())
    assert site.verify(live, site.claim).exit_code == 0
    first.unlink()
    assert f"archive {first.name}" in site.verify(live, site.claim).stderr
    assert site.verify(live, site.claim, "--after", site.hashes[2]).exit_code == 0


def test_an_earlier_chain_that_is_only_in_an_archive_cannot_vanish(site):
    earlier = site.segment()
    site.head = chain.Head("operator/a/2")
    later = site.segment()
    file, live = site.archive(earlier)
    assert site.verify(later + live, site.claim).exit_code == 0
    file.unlink()
    assert site.verify(later + live, site.claim).exit_code == 1


def test_the_live_log_verifies_without_its_archives_only_if_it_continues_them(site):
    old, kept = site.segment(), site.segment()
    _, last = site.archive(old)
    assert site.verify(kept + last).exit_code == 1
    assert site.verify(kept + last, "--no-archive", "--head", site.head.hash).exit_code == 0
    assert "entries 1 to 6 are missing" in site.verify(last, "--no-archive").stderr
    assert "or its entry is in the archive" in site.verify(kept + last, "--no-archive", "--head", site.hashes[0]).stderr


def test_a_damaged_segment_is_archived_as_it_is_and_stays_a_problem(site):
    damaged = site.segment().replace('"a"', '"b"', 1).removesuffix("\n")
    file, live = site.archive(damaged, site.segment())
    assert gzip.decompress(file.read_bytes()).decode().startswith(f"{damaged}\n")
    result = site.verify(live, site.claim)
    assert (result.exit_code, "entry 1 was changed" in result.stderr) == (1, True)
    assert "damaged before the copy" in site.verify(live, "--no-archive").stderr


def test_nothing_is_written_for_segments_other_than_those_that_the_operator_has_read(site):
    batch = archiving.Batch()
    batch.add(1, site.segment())
    with pytest.raises(audit_archive.WrongDigest):
        audit_archive.write(site.claim / "a.jsonl.gz", batch.archive_on("logs").digest, [site.folder / "deleted"])
    assert list(site.claim.iterdir()) == []


def test_only_segments_that_no_leader_needs_are_archived():
    numbers = range(5, 140)
    assert archiving.choose(numbers, oldest_needed=139) == list(range(5, 37))
    assert archiving.choose(numbers, oldest_needed=36) == []


def test_the_condition_names_what_keeps_a_log_from_being_archived():
    with_claim, failure = {"spec": {"audit": {"claim": "logs"}}}, "No space left on device"
    found = [status.state(with_claim, AuditHealth(count, not_archived=failure)) for count in (130, 410, 512)]
    assert [each.reason for each in found] == ["AuditNotArchived", "AuditNearlyFull", "AuditFull"]
    assert all(failure in each.message for each in found)
