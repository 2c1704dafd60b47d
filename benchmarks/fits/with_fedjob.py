"""A site of the benchmark of regression fits, which notes the CPU time of its part. Usage: with_fedjob.py FOLDER"""

import sys
import time
from pathlib import Path

import numpy as np

import fedjob

fedjob.init()
path = Path(sys.argv[1], fedjob.get_site_name())
table = dict(np.load(path.with_suffix(".npz")))
started = time.process_time()
fedjob.fit_regression(table)
path.with_suffix(".seconds").write_text(str(time.process_time() - started), encoding="utf-8")
