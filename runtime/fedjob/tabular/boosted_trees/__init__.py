"""Gradient-boosted trees from integer histograms.

The modules here hold the arithmetic and the tasks, and do no I/O. `site` sums its rows, and `server` grows the trees.

Theory of operation
-------------------
Whatever a site computes is a sum over its rows of integers, each of which depends on one row alone. Such sums are
exact, so the model depends neither on the order of the rows nor on how they are divided among sites, and masks modulo
2⁶⁴ cancel. `rows` computes them; `cuts` and `growth` decide from their totals.
"""
