"""A site of the benchmark of boosted trees. Usage: with_fedjob.py FOLDER"""

import sys

import numpy as np

import fedjob

fedjob.init()
rows = np.load(f"{sys.argv[1]}/{fedjob.get_site_name()}.npz")
fedjob.train_trees(rows["x"], rows["y"])
