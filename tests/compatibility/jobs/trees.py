"""Boosted trees. Site b is held after the second tree. Usage: trees.py frequent|rare

frequent: each feature has a few values, which many rows share.
rare: every row has values of its own, and a few rows lie far beyond the others.
"""

import sys

import holding
import numpy as np

import fedjob

fedjob.init()
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
random = np.random.RandomState(ord(site))
features = random.randint(0, 6, (200, 3)).astype(np.float32)
if sys.argv[1] == "rare":
    features += random.uniform(0, 1, features.shape)
    features[:5, 0] += 1000
labels = features[:, 0] + features[:, 1] * features[:, 2] / 4 + random.randint(0, 3, len(features)) > 5
features[::9, 1] = np.nan

if site == "b":
    holding.hold_after(2)
fedjob.train_trees(features[:160], labels[:160], validation=(features[160:], labels[160:]))
