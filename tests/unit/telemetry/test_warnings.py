"""Warnings: kept once, bounded, and shown once."""

import pytest

from fedjob.api.limits import SITE_WARNINGS, STATUS_WARNINGS, WARNING_TEXT
from fedjob.cluster.status import views
from fedjob.results.views.warning_lines import WarningLines
from fedjob.server.state.warnings import Warnings
from fedjob.telemetry.records import JobWarning, SiteStatus, Status


def test_a_later_server_has_the_warnings_with_their_sites(tmp_path):
    warnings = Warnings(tmp_path / "w")
    for site in "bab":
        warnings.add("Few", "few rows", site)
    warnings.add("Own", "of the server")
    for count in "12":
        warnings.set("Dropped", count, "a")
    warnings.save()
    expected = JobWarning("Few", "few rows", ("a", "b")), JobWarning("Own", "of the server")
    assert Warnings(tmp_path / "w").shown() == ((*expected, JobWarning("Dropped", "2", ("a",))), 0)


@pytest.mark.security
def test_sites_that_flood_neither_grow_the_file_nor_hide_another_warning(tmp_path):
    warnings = Warnings(tmp_path / "w")
    for site in "abc":
        for number in range(100):
            warnings.add("Flood", f"{site}{number}" + "x" * 5000, site)
    warnings.add("Real", "matters", "d")
    warnings.save()
    shown, left_out = warnings.shown()
    assert len(shown) == STATUS_WARNINGS.value
    assert len(shown) + left_out == 3 * (SITE_WARNINGS.value - 1) + 2
    assert {JobWarning("Real", "matters", ("d",))} < set(shown)
    assert [w.sites for w in shown if w.reason == "TooManyWarnings"] == [("a", "b", "c")]
    assert (tmp_path / "w").stat().st_size < 3 * SITE_WARNINGS.value * (WARNING_TEXT.value + 100)


def test_a_reason_is_one_word(tmp_path):
    with pytest.raises(ValueError, match="expected one CamelCase word"):
        Warnings(tmp_path / "w").add("few rows", "")


def test_a_line_waits_briefly_for_other_sites_and_later_ones_are_named_at_the_end():
    def status(sites):
        return Status(sites=tuple(map(SiteStatus, "abc")), warnings=(JobWarning("Few", "few rows", tuple(sites)),))

    lines = WarningLines()
    assert lines.due(status("a"), 0.0) == []
    assert lines.due(status("ab"), 3.0) == ["warning at a, b: Few: few rows"]
    assert lines.due(status("abc"), 9.0) == []
    assert lines.last(status("abc")) == ["warning at c: Few: as above"]


def test_a_watched_job_on_a_cluster_prints_a_warning_once():
    def job(count):
        warning = {"reason": "Few", "message": "few rows", "sites": list("abcdefgh"), "siteCount": count}
        return {"spec": {"workflow": {"rounds": 1}}, "status": {"progress": {"warnings": [warning]}}}

    assert views.lines(None, job(9))[-1] == "warning at a, b, c, d and 5 more: Few: few rows"
    assert views.lines(job(9), job(10)) == []
