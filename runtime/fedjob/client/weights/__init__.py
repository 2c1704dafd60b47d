"""A script's own tensors and modules: filling them, and watching what training does to them."""
