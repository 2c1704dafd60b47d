"""The second job's script: fit the regression to the same rows."""

import os

import fedjob

fedjob.init()
fedjob.fit_regression(fedjob.read_table(os.environ["FEDJOB_DATA"]))
