"""Tabular data: reading and splitting tables, and federated statistics, regression and boosted trees."""
