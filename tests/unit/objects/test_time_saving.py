"""The choice between plain and coded transfers, by their measured times."""

import pytest

from fedjob.transport.objects.time_saving import TimeSaving


def transfer(saving, count, *, plain, coded):
    """Return the seconds of each transfer, if the two ways take this long."""
    seconds = []
    for _ in range(count):
        is_coded = saving.chooses_deltas()
        seconds.append(coded if is_coded else plain)
        saving.record(seconds[-1], 1 << 30, is_coded=is_coded)
    return seconds


def after_plain_transfer(seconds):
    saving = TimeSaving()
    saving.record(seconds, 1 << 30, is_coded=False)
    return saving


@pytest.mark.parametrize("coded", [2.6, 4, 7, 9, 10, 11, 15, 30])
def test_a_long_job_takes_hardly_longer_than_with_the_faster_way(coded):
    seconds = transfer(after_plain_transfer(10), 1000, plain=10, coded=coded)
    assert sum(seconds) <= 1.035 * 1000 * min(10, coded)


def test_a_slow_cpu_costs_one_transfer():
    assert transfer(after_plain_transfer(10), 15, plain=10, coded=15) == [15] + [10] * 14


def test_a_model_that_does_not_compress_is_rarely_coded():
    assert transfer(after_plain_transfer(10), 90, plain=10, coded=10.01).count(10.01) == 10


def test_a_first_transfer_that_was_slow_for_other_reasons_is_corrected():
    assert transfer(after_plain_transfer(19), 16, plain=10, coded=12) == [12] * 8 + [10] * 8


def test_a_small_gain_over_the_first_transfer_is_checked_at_once():
    assert transfer(after_plain_transfer(14), 8, plain=11, coded=12) == [12] + [11] * 7


def test_one_disturbed_transfer_changes_nothing():
    saving = after_plain_transfer(10)
    transfer(saving, 2, plain=10, coded=4)
    transfer(saving, 1, plain=10, coded=60)
    assert transfer(saving, 10, plain=10, coded=4) == [4] * 10


def test_deltas_return_when_the_link_slows_down():
    saving = after_plain_transfer(10)
    transfer(saving, 3, plain=10, coded=15)
    assert transfer(saving, 6, plain=50, coded=16) == [50, 50, 16, 16, 16, 16]


def test_a_plain_upload_exposes_a_slow_first_download_at_once():
    downloads = TimeSaving(after_plain_transfer(11))
    transfer(downloads, 1, plain=19, coded=16)
    assert transfer(downloads, 10, plain=10, coded=16) == [16] + [10] * 9


def test_an_uplink_that_is_faster_than_the_downlink_costs_one_plain_download():
    downloads = TimeSaving(after_plain_transfer(10))
    assert transfer(downloads, 10, plain=100, coded=40) == [100, 40, 100] + [40] * 7


def test_a_base_is_kept_only_while_deltas_are_untried_or_faster():
    saving = TimeSaving()
    assert saving.needs_base()
    transfer(saving, 3, plain=10, coded=15)
    assert not saving.needs_base()
    transfer(saving, 2, plain=50, coded=15)
    assert saving.needs_base()
