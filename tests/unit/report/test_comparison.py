"""`fedjob report` with several runs, and `fedjob.compare`."""

import json
import math
import os
import re
import shutil
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import plotly.graph_objects as go
import pytest
from typer.testing import CliRunner

import fedjob
from fedjob.cli.commands import app
from fedjob.notebook import CompleteRun
from fedjob.results.compared_runs import labels, read_comparison
from fedjob.results.report.comparison import Comparison
from fedjob.results.report.comparison_plots import logged_charts, score_charts
from fedjob.results.report.layout import write
from fedjob.telemetry.records import (
    HISTORY_FILE,
    METRICS_FILE,
    Details,
    FeatureStatistics,
    LoggedValue,
    Moments,
    RoundRecord,
    SiteRound,
    append,
)
from harness.releases import FOLDER, RUN
from harness.reports import Page, write_failed_run, write_job, write_run

TEXT = "</script><img src=x>\x1b[2J%{y}"


def run(folder: Path, rounds: int = 3, env: dict[str, str] | None = None, kind: str = "FedAvg", **shape: Any) -> Path:
    write_run(folder, rounds=rounds, **({"metrics": ("accuracy",), "steps": 2} | shape))
    return write_job(folder, {"type": kind, "rounds": rounds}, env or {})


def compared(*folders: Path) -> Comparison:
    return read_comparison({folder.name: folder for folder in folders})


def report(*arguments: object) -> tuple[int, str, str]:
    done = CliRunner().invoke(app, ["report", *map(str, arguments)], catch_exceptions=False)
    return done.exit_code, done.stdout, done.stderr


def test_everything_in_a_folder_of_runs_is_compared_on_a_page_beside_them(tmp_path: Path) -> None:
    first, second = run(tmp_path / "a", env={"LR": "0.1"}), run(tmp_path / "b", env={"LR": "0.5"})
    for folder, rate in ((first, 1), (second, 2)):
        (working := folder / "sites" / "hospital-a").mkdir(parents=True)
        (working / "train.py").write_text(f"rate = {rate}\n")
        (working / "result.json").write_text(str(rate))
    (tmp_path / "comparison.html").touch()
    (tmp_path / "notes").mkdir()
    (tmp_path / "latest").symlink_to(second)
    code, out, err = report(*sorted(tmp_path.iterdir()))
    assert (code, err) == (0, f"skipping {tmp_path}/notes: not a run folder (no history.jsonl)\n")
    assert out.endswith(
        "differs in      a    b\ntrainer.env.LR  0.1  0.5\nThe scripts differ: train.py.\n\n"
        f"report  {tmp_path}/comparison.html\n"
    )
    page = Page((tmp_path / "comparison.html").read_text())
    assert [t["name"] for t in page.figures[0]["data"] if t["mode"] == "lines"] == ["a (LR=0.1)", "b (LR=0.5)"]
    assert "-rate = 1 +rate = 2" in page.text
    assert "Compare with care" not in page.text
    assert not [tag for tag, attributes in page.elements if {"src", "href"} & set(attributes)]


def test_a_large_script_is_compared_by_its_digest_and_a_link_or_a_job_file_not_at_all(tmp_path: Path) -> None:
    folders = [run(tmp_path / name, env={"NAME": name}) for name in "ab"]
    for folder in folders:
        (working := folder / "sites" / "hospital-a").mkdir(parents=True)
        (working / "table.py").write_text(f"{folder.name} = 1\n" * 30_000)
        (folder / "today.py").write_text(folder.name)
        (working / "linked.py").symlink_to(folder / "today.py")
        shutil.copy(folder / "job.yaml", working)
    (file,) = compared(*folders).changed_files
    assert (file.name, [line[:9] for line in file.versions[1].diff[1:]]) == ("table.py", ["-SHA-256 ", "+SHA-256 "])


def test_a_page_goes_through_a_pipe_instead_of_replacing_it(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    write(pipe, "page")
    assert os.read(reader, 9) == b"page"
    os.close(reader)


def test_the_same_run_twice_is_one_run_and_o_names_its_file(tmp_path: Path) -> None:
    folder, target = run(tmp_path / "a"), tmp_path / "link.html"
    target.symlink_to("page.html")
    code, out, err = report(folder, f"{folder}/../a/", "-o", target)
    assert (code, out, err) == (0, f"{target}\n", f"only one run, so nothing to compare: {folder}\n")
    assert "<title>a: Complete" in (tmp_path / "page.html").read_text()


def test_what_cannot_be_read_or_written_is_one_error(tmp_path: Path) -> None:
    first, second = run(tmp_path / "a"), run(tmp_path / "b")
    assert report(first, tmp_path / "c") == (2, "", f"{tmp_path}/c: no such run folder\n")
    assert report(tmp_path)[2].endswith(f"try: fedjob report {tmp_path}/*\n")
    said = f"{first}: cannot write the report: Is a directory; name another file with -o\n"
    assert report(first, second, "-o", first) == (2, "", said)
    (second / HISTORY_FILE).write_text("{\n")
    code, _, err = report(first, second)
    assert (code, err.startswith(f"{second}/history.jsonl, line 1: ")) == (2, True)


def test_equal_names_get_as_much_of_their_paths_as_tells_them_apart() -> None:
    given = ["/x/runs/m-01", "/y/runs/m-01", "/y/old/m-01", "/y/runs/m-02", "/m-01"]
    assert labels([Path(each) for each in given]) == ["x/runs/m-01", "y/runs/m-01", "old/m-01", "m-02", "/m-01"]


def test_a_received_model_is_not_taken_for_the_final_one(tmp_path: Path) -> None:
    both = compared(run(tmp_path / "a"), run(tmp_path / "b", evaluate=False))
    (unlike,) = both.cautions()
    assert "a (final model, 3 rounds), b (after 2 rounds)." in unlike
    (column,) = both.common_columns()
    assert (both.common_rounds, column.cells[0]) == (2, column.cells[1])
    line, ring, other = score_charts(both)[0].figure["data"]
    assert (line["x"], ring["x"], other["x"]) == ([0, 1, 2, 3], [3], [0, 1, 2])


def test_a_metric_that_the_final_evaluation_lacks_names_its_model_and_its_sites(tmp_path: Path) -> None:
    folder = run(tmp_path / "a", rounds=4, evaluate=False)
    append(folder / HISTORY_FILE, RoundRecord(4, "Evaluate", metrics={"auc": 0.0}))
    accuracy, auc = compared(folder, run(tmp_path / "b")).score_columns()
    assert accuracy.cells[0][1] == "after 3 rounds, 2 of 3 sites"
    assert auc.cells == (("0", ""), ("", ""))


def test_other_sites_other_data_other_workflows_and_failures_are_cautions(tmp_path: Path) -> None:
    plain, failed = run(tmp_path / "a"), write_failed_run(tmp_path / "failed")
    assert compared(plain, failed).cautions() == ["Failed, so the values are not final: failed."]
    assert "Spec not compared, as job.yaml is missing or invalid: failed." in compared(plain, failed).remarks()
    assert "different sites" in compared(plain, run(tmp_path / "b", sites=2)).cautions()[0]
    assert "the model of the site before: c." in compared(plain, run(tmp_path / "c", kind="Cyclic")).cautions()[0]
    copy = Path(shutil.copytree(plain, tmp_path / "copy"))
    assert "a, copy are copies of one run." in compared(plain, copy).remarks()
    (copy / HISTORY_FILE).write_text((copy / HISTORY_FILE).read_text().replace('"examples":812.0', '"examples":5'))
    assert "examples differs between the runs at hospital-a" in compared(plain, copy).cautions()[0]


def test_runs_of_earlier_releases_differ_in_the_defaults_that_they_ran_with(tmp_path: Path) -> None:
    folders = {}
    for release in ("b3ed821", "20a10a60"):
        folder = folders[release] = Path(shutil.copytree(FOLDER / release / "finished" / RUN, tmp_path / release))
        (folder / "job.yaml").write_text((folder / "job.yaml").read_text().replace("required: true", "required: false"))
    assert fedjob.compare(folders).differences == {
        "workflow.quorum": {"b3ed821": "1", "20a10a60": "2"},
        "workflow.maxExamples": {"b3ed821": None, "20a10a60": "1000000000"},
        "failurePolicy.serverLostSeconds": {"b3ed821": "600", "20a10a60": "7200"},
    }


def test_statistics_are_compared_by_their_means(tmp_path: Path) -> None:
    for name, age in (("a", Moments(40, 61.5, 4.0)), ("b", None)):
        (tmp_path / name).mkdir()
        feature = FeatureStatistics("age", age, {"x": age} if age else {})
        append(tmp_path / name / HISTORY_FILE, RoundRecord(0, details=Details(statistics=(feature,))))
    (column,) = compared(tmp_path / "a", tmp_path / "b").statistics_columns()
    assert (column.name, column.cells) == ("mean age", (("61.50", "40 values, 1 site"), ("withheld", "")))


def test_one_value_nan_and_zero_stay_visible_in_the_colour_of_their_run(tmp_path: Path) -> None:
    rounds = {"a": [{"loss": 2.0}, {"loss": math.nan}, {"loss": 1e308}], "b": [{"loss": 1.0, "f1": 0.0}]}
    for name, scores in rounds.items():
        (tmp_path / name).mkdir()
        records = (RoundRecord(n, sites={"x": SiteRound(1, own)}, metrics=own) for n, own in enumerate(scores))
        append(tmp_path / name / HISTORY_FILE, *records)
    loss, f1 = score_charts(compared(tmp_path / "a", tmp_path / "b"))
    assert [(t["y"], t["mode"]) for t in loss.figure["data"]] == [
        ([2, None, 1e308], "lines+markers"),
        ([1], "lines+markers"),
    ]
    (bars,) = f1.figure["data"]
    assert (bars["type"], bars["text"], bars["marker"]["color"]) == ("bar", ["0"], ["--site-1"])
    assert (loss.note, f1.note) == ("NaN or infinite in a", "initial model; not in a")
    assert "nan" not in str(fedjob.compare([tmp_path / "a", tmp_path / "b"])._repr_svg_())


def test_a_site_that_logs_more_often_has_no_more_weight(tmp_path: Path) -> None:
    values = [LoggedValue("a", 0, step, "loss", 1.0) for step in range(9)]
    append(tmp_path / METRICS_FILE, *values, LoggedValue("b", 0, 0, "loss", 3.0))
    assert logged_charts(compared(tmp_path))[0].figure["data"][0]["x"] == [2.0]


def test_text_of_users_stays_text_on_the_page_in_the_picture_and_in_the_terminal(tmp_path: Path) -> None:
    first = run(tmp_path / "<img src=x>", env={"NOTE": "<img src=y>"}, metrics=(TEXT,))
    second = run(tmp_path / os.fsdecode(b"\xff\x1b[2J"), env={"NOTE": TEXT}, metrics=(TEXT,))
    both = fedjob.compare([first, CompleteRun(second)])
    page = Page(both.save(tmp_path / "page.html").read_text())
    assert "<img src=x> (NOTE=<img src=y>)" in page.text
    assert "img" not in {tag for tag, _ in page.elements}
    assert "<img" not in json.dumps(page.figures)
    for picture in (both._repr_svg_(), CompleteRun(first)._repr_svg_()):
        assert any("</script><img src=x>\\x1b[2J" in text for text in ET.fromstring(str(picture)).itertext())
    assert "\x1b" not in f"{both}{page.text}"


def test_long_values_are_cut_where_they_are_equal(tmp_path: Path) -> None:
    runs = [run(tmp_path / name, env={"DATA": f"/{'deep/' * 30}{name}-fold/{'x' * 60}"}) for name in "ab"]
    assert [name in str(fedjob.compare(runs)) for name in ("a-fold", "b-fold")] == [True, True]


def test_compare_refuses_what_is_no_list_of_runs(tmp_path: Path) -> None:
    with pytest.raises(TypeError, match="expected a list of runs"):
        fedjob.compare("runs/a")
    with pytest.raises(ValueError, match="is not a run folder"):
        fedjob.compare([tmp_path])
    with pytest.raises(ValueError, match="runs is empty"):
        fedjob.compare([])


@pytest.mark.integration
def test_thirty_runs_have_distinct_lines_that_plotly_accepts_and_a_short_summary(tmp_path: Path) -> None:
    runs = [run(tmp_path / f"r-{n:02d}", env={"LR": str(n % 6), "SEED": str(n // 6)}) for n in range(30)]
    append(runs[0] / METRICS_FILE, LoggedValue("hospital-a", 0, None, "rows", 5))
    code, out, _ = report(*runs, "-o", tmp_path / "page.html")
    assert (code, len(out.splitlines()) < 50, max(map(len, out.splitlines()[:-1])) <= 100) == (0, True, True)
    figures = Page((tmp_path / "page.html").read_text()).figures
    assert len({(trace["line"]["color"], trace["line"]["dash"]) for trace in figures[0]["data"]}) == 30
    for figure in figures:
        go.Figure(json.loads(re.sub(r'"--[a-z]+(-\d)?"', '"#123456"', json.dumps(figure, allow_nan=False))))
