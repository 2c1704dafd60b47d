"""The process of `fedjob run --debug`: a job's server and all its scripts, which take turns in one thread.

`simulation` provides the connections and the clock. This package gives each script what its own process would.
"""
