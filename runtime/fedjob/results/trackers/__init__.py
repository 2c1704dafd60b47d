"""Experiment tracking: a run folder's metrics, copied to MLflow, TensorBoard and Weights & Biases.

The files of a run define a sequence of points for the job and for each site. A tracker holds the start of each
sequence and tells how long that is, so the copy keeps no state and can be killed at any time.
"""
