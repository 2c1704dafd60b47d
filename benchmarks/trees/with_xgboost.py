"""XGBoost on the rows of all sites, in one thread, which takes the least CPU. Usage: with_xgboost.py FOLDER ROUNDS JSON"""

import json
import sys
from pathlib import Path

import numpy as np
import xgboost

folder, rounds, options = Path(sys.argv[1]), int(sys.argv[2]), json.loads(sys.argv[3])
sites = [np.load(path) for path in sorted(folder.glob("site-*.npz"))]
x, y = (np.concatenate([site[name] for site in sites]) for name in ("x", "y"))
settings = {"max_depth": options["maxDepth"], "max_bin": options["bins"], "learning_rate": options["learningRate"]}
rows = xgboost.QuantileDMatrix(x, y, max_bin=options["bins"], nthread=1)
model = xgboost.train({"objective": "binary:logistic", "tree_method": "hist", "nthread": 1, **settings}, rows, rounds)
model.save_model(folder / "xgboost.json")
(folder / "loss").write_text(model.eval(rows).rpartition(":")[2], encoding="utf-8")
