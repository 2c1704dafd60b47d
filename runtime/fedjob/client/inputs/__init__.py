"""Finds the inputs of a script's model, which the server compares between sites; see `model.inputs`."""
