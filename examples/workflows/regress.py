"""Odds ratios of a malignant tumor, on this site's share of the Wisconsin breast cancer data."""

from sklearn.datasets import load_breast_cancer

import fedjob

table = load_breast_cancer(as_frame=True).frame
table["malignant"] = table["target"] == 0

fedjob.fit_regression(table.iloc[fedjob.partition(len(table))])
