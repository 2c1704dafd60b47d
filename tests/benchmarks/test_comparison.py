"""The rules by which systems compare, and the printed table."""

from __future__ import annotations

import io
from types import SimpleNamespace

import pytest
from rich.console import Console


@pytest.fixture
def compare(benchmark):
    def compared(ours, rounds, failed=None):
        runs = {name: benchmark("peers").PeerRun("", {}, seconds, {}, {}, {}) for name, seconds in rounds.items()}
        return benchmark("comparison").compared("a round", ours, runs, failed or {}, {"nvflare": 3.0})

    return compared


def test_a_peer_counts_with_its_better_run_and_a_failed_run_meets_no_goal(compare):
    figure = compare([10.0], {"nvflare": [40.0], "nvflare-tuned": [20.0]})
    assert (figure.peers, figure.met) == ({"nvflare": 20.0}, False)
    assert compare([10.0], {"nvflare": [40.0]}).met
    assert not compare([10.0], {"nvflare": [40.0]}, {"nvflare-tuned": "timeout"}).met
    assert not compare([10.0], {}).met


def test_fewer_rounds_compare_with_the_same_rounds_and_have_a_remark(compare, benchmark):
    figure = compare([10.0, 5.0, 5.0], {"flower": [70.0]})
    result = {"round": {**vars(figure), "detail": {**figure.detail, "size": "1 GiB", "clients": 2}}}
    assert figure.remarks == ["Flower: 70 s, 7 × fedjob's; out of memory; compared over 1 of 3 rounds"]
    [(_, bars)] = benchmark("plot").round_times(result)
    assert bars[1].text == "70.0 s (7.0 ×)"


def test_only_a_peer_that_ran_out_of_memory_keeps_its_whole_rounds(benchmark, tmp_path):
    peers, error = benchmark("peers"), benchmark("processes").MeasureError
    work, process = peers.Work(rounds=4, seconds=0.0), SimpleNamespace(poll=lambda: None)
    with benchmark("marks").marks(tmp_path) as seen:
        seen.path.write_text("1 received a 1\n2 received b 1\n5 received b 2\n9 received a 2\n12 received a 3\n")
        assert peers.await_rounds(work, seen, SimpleNamespace(starved=True), process, tmp_path / "log") == [7.0]
        with pytest.raises(error):
            peers.await_rounds(work, seen, SimpleNamespace(starved=False), process, tmp_path / "log")


@pytest.mark.parametrize("uploads", [0, 2])
def test_models_cross_a_far_link_exactly_once(benchmark, uploads):
    peers, model = benchmark("peers"), benchmark("link")
    work, link = peers.Work(clients=1, rounds=2), model.Link(model.Conditions("cubic"), 1)
    link.up.sent_bytes, link.down.sent_bytes = uploads * work.size, 2 * work.size
    with pytest.raises(benchmark("processes").MeasureError, match="up, expected 1"):
        peers.carried(link, work)


@pytest.mark.integration
def test_the_table_keeps_every_name_figure_and_remark_in_80_columns(compare, benchmark):
    run, out = benchmark("run"), io.StringIO()
    figure = compare([0.007], {"nvflare": [2.502], "nvflare-tuned": [2.501], "flower": [5.046]})
    Console(file=out, width=80).print(run.table(dict.fromkeys(run.MEASURES, figure)))
    assert max(map(len, out.getvalue().splitlines())) <= 80
    text = " ".join(out.getvalue().split())
    for whole in (*run.MEASURES, "Flower: 5.046 s", figure.goal, *figure.remarks, "mostly measures its polling"):
        assert whole in text
