"""A linear model, and synthetic rows for it."""

import numpy as np

TRUE_WEIGHTS = np.array([1.0, -2.0, 0.5, 3.0], np.float32)


def create_model():
    return [np.zeros_like(TRUE_WEIGHTS)]


def draw_rows(partition, *, test=False):
    """Return features and targets. Partitions differ in size, and in the share that they hold out."""
    count = 20 + 60 // (partition + 1) if test else 50 * (partition + 1)
    generator = np.random.default_rng([partition, test])
    features = generator.standard_normal((count, len(TRUE_WEIGHTS)), np.float32)
    noise = 0.1 * generator.standard_normal(count, np.float32)
    return features, features @ TRUE_WEIGHTS + noise
