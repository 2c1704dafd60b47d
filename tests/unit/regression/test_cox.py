"""Cox regression with tied times and weights, and what it keeps at the site."""

import numpy as np
import pandas as pd
import pytest

from fedjob.tabular.sums.member import Member
from harness.regression import describe_model, hospitals, run, table_of


def test_weights_and_robust_errors_with_ties_are_those_of_r():
    """Expected: coxph(Surv(time, y) ~ x + z + strata(i %% 2), weights = w, robust = TRUE), of survival 3.5.3."""
    i = np.arange(80)
    rows = pd.DataFrame({"x": i * 7 % 11, "z": i % 3 == 0, "y": i % 5 > 0, "w": 0.5 + i % 7 / 4})
    rows["time"] = i * i % 13 // 2 + rows.x // 4
    rows["time"] = (i + rows.time / 365.25) - i  # with rounding errors
    options = describe_model("Cox", time="time", weights="w", predictors=[{"name": "x"}, {"name": "z"}])
    table = table_of(run({"a": rows[::2], "b": rows[1::2], "c": rows.assign(y=False)}, options).history)
    assert table.columns["coefficient"] == pytest.approx([-0.112503422198, 0.108741106577], rel=1e-9)
    assert table.columns["std. error"] == pytest.approx([0.0455300488075, 0.284298565587], rel=1e-9)


@pytest.mark.security
def test_what_a_site_sends_depends_only_on_the_order_of_its_times(monkeypatch):
    def report_sums(member, task, name, sums, real=Member.report_sums):
        sent[-1].append((member.checksum, sums.tobytes()))
        return real(member, task, name, sums)

    monkeypatch.setattr(Member, "report_sums", report_sums)
    table, sent = hospitals("Cox")["a"], []
    for months in (table.months, 5 + table.months**2):
        sent.append([])
        run({"a": table.assign(months=months)}, describe_model("Cox", standardErrors="Robust"))
    assert sent[0] == sent[1] != []
