"""The algorithms of the built-in workflows, one paper each. `fedjob.algorithms` has their table."""
