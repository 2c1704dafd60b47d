"""The first job's script: summarize the cohort for Table 1."""

import os

import fedjob

fedjob.init()
fedjob.send_statistics(fedjob.read_table(os.environ["FEDJOB_DATA"]))
