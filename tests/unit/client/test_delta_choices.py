"""When a site codes its transfers, and when it and its server keep a base."""

from fedjob.client.link.delta_choices import DeltaChoices, DownloadPlan

PLAIN = DownloadPlan()
PREPARING = DownloadPlan(keeps_base=True, asks_for_deltas=True)
CODED = DownloadPlan(keeps_base=True, asks_for_deltas=True, names_base=True)


def run_rounds(choices, count, *, coded_seconds):
    """Return each round's plan, and whether its upload was coded. A plain transfer takes 10 s."""
    rounds = []
    for _ in range(count):
        plan = choices.plan_download(has_room=True)
        choices.downloads.record(coded_seconds if plan.names_base else 10, 1, is_coded=plan.names_base)
        is_coded = plan.keeps_base and choices.codes_upload()
        choices.uploads.record(coded_seconds if is_coded else 10, 1, is_coded=is_coded)
        rounds.append((plan, is_coded))
    return rounds


def test_deltas_stay_in_use_where_they_save_time():
    rounds = run_rounds(DeltaChoices(is_forced=False, is_masked=False), 10, coded_seconds=4)
    assert rounds == [(PREPARING, False)] + [(CODED, True)] * 9


def test_nobody_keeps_a_base_between_trials_of_slow_deltas():
    plans = [plan for plan, _ in run_rounds(DeltaChoices(is_forced=False, is_masked=False), 40, coded_seconds=15)]
    assert plans[:2] == [PREPARING, CODED]
    assert plans[3:20] == [PLAIN] * 17
    next_trial = plans.index(CODED, 2)
    assert plans[next_trial - 1] == PREPARING


def test_forced_deltas_ignore_the_times():
    assert run_rounds(DeltaChoices(is_forced=True, is_masked=False), 5, coded_seconds=99) == [(CODED, True)] * 5


def test_masked_updates_stay_plain_even_if_deltas_are_forced():
    assert run_rounds(DeltaChoices(is_forced=True, is_masked=True), 5, coded_seconds=4) == [(CODED, False)] * 5


def test_after_a_full_disk_the_server_must_keep_a_base_before_the_site_names_one():
    choices = DeltaChoices(is_forced=True, is_masked=False)
    plans = [choices.plan_download(has_room=has_room) for has_room in (False, True, True)]
    assert plans == [PLAIN, PREPARING, CODED]
