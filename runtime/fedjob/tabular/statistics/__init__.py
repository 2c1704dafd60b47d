"""Federated statistics: moments, histograms, quantiles and Table 1."""
