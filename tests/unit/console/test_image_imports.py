"""The console's process imports only what the operator's image has."""

import subprocess
import sys

import pytest

_PROGRAM = """
import sys
for name in ("numpy", "grpc", "blake3", "xxhash", "ml_dtypes", "psutil", "greenlet", "pyarrow", "pandas", "torch"):
    sys.modules[name] = None
import fedjob_console.__main__
from fedjob.api.v1alpha1.job_report import JobReportSpec
from fedjob_console import curves, rendering
report = JobReportSpec.model_validate_json(sys.stdin.read())
assert curves.draw_curves(report).pictures and curves.write_report(report, None) and rendering.read_static_files()
"""


@pytest.mark.integration
def test_the_console_needs_no_package_of_servers_and_clients(tmp_path):
    from fedjob.telemetry import stored_report
    from fedjob.telemetry.records import STATUS_FILE, read_status
    from harness.reports import write_run

    run = write_run(tmp_path / "run")
    report = stored_report.pack(run, read_status(run / STATUS_FILE)).model_dump_json()
    done = subprocess.run([sys.executable, "-c", _PROGRAM], input=report, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
