"""Differential privacy: sites clip and noise their updates, and every party accounts for the ε that they spend.

The modules here hold the noise and its accounting. `site` noises and releases updates, `training` is DP-SGD for the
user's training loop, and `server` reports what the sites have spent.
"""
