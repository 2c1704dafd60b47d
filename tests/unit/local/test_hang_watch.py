"""A local server counts as hung only while it writes to no journal."""

from fedjob.local.hang_watch import HangWatch


def test_each_entry_and_each_round_restart_the_count(tmp_path):
    watch = HangWatch()
    assert [watch.count_silent_seconds(tmp_path, now) for now in (5, 15)] == [0, 10]
    for folder, text in (("round-1", "asked"), ("round-1", "asked tick"), ("round-2", "asked")):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "journal.jsonl").write_text(text)
        assert [watch.count_silent_seconds(tmp_path, now) for now in (20, 27)] == [0, 7]
