"""A job file with the code that `fedjob submit` would send."""

from fedjob.cluster.control.manifest import with_code
from fedjob.jobfile import load


def parsed(path, patterns, overrides=(), include=()):
    return with_code(load(path, overrides), path, patterns, include)
