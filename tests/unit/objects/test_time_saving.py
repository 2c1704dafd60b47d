"""The choice between plain and coded transfers, by their measured times."""

import pytest

from fedjob.objects.time_saving import TimeSaving


def transfer(saving, count, *, plain, coded):
    """Return the seconds of each transfer, if the two ways take this long."""
    seconds = []
    for _ in range(count):
        is_coded = saving.chooses_deltas()
        seconds.append(coded if is_coded else plain)
        saving.record(seconds[-1], 1 << 30, is_coded=is_coded)
    return seconds


def after_first_download(seconds):
    saving = TimeSaving()
    saving.record(seconds, 1 << 30, is_coded=False)
    return saving


@pytest.mark.parametrize("coded", [2.6, 4, 7, 9, 10, 11, 15, 30])
def test_a_long_job_takes_hardly_longer_than_with_the_faster_way(coded):
    seconds = transfer(after_first_download(10), 1000, plain=10, coded=coded)
    assert sum(seconds) <= 1.035 * 1000 * min(10, coded)


def test_a_slow_cpu_costs_one_transfer():
    assert transfer(after_first_download(10), 15, plain=10, coded=15) == [15] + [10] * 14


def test_a_model_that_does_not_compress_is_rarely_coded():
    assert transfer(after_first_download(10), 90, plain=10, coded=10.01).count(10.01) == 10


def test_a_first_download_that_was_slow_for_other_reasons_is_corrected():
    assert transfer(after_first_download(15), 16, plain=10, coded=12) == [12] * 8 + [10] * 8


def test_one_disturbed_transfer_changes_nothing():
    saving = after_first_download(10)
    transfer(saving, 2, plain=10, coded=4)
    transfer(saving, 1, plain=10, coded=60)
    assert transfer(saving, 10, plain=10, coded=4) == [4] * 10


def test_deltas_return_when_the_link_slows_down():
    saving = after_first_download(10)
    transfer(saving, 3, plain=10, coded=15)
    assert transfer(saving, 6, plain=50, coded=16) == [50, 50, 16, 16, 16, 16]


def test_uploads_need_no_plain_trial_on_a_symmetric_link():
    assert transfer(TimeSaving(after_first_download(10)), 20, plain=10, coded=4) == [4] * 20


def test_a_slow_uplink_costs_one_plain_upload():
    assert transfer(TimeSaving(after_first_download(10)), 20, plain=100, coded=40) == [40, 100] + [40] * 18


def test_a_restarted_site_that_still_has_its_base_measures_a_plain_transfer_too():
    assert transfer(TimeSaving(), 12, plain=10, coded=15) == [15] * 8 + [10] * 4
