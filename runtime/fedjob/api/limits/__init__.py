"""Fixed limits: bounds on what another party can influence and no field of a resource configures.

Each module has the limits of one subject, and code reads them from this package as `NAME.value`. A bound that users
may want to change is a field of a resource instead.
`python -m fedjob.jobfile.reference limits > docs/reference/limits.md` prints the page.
"""

from . import (
    bases,
    catalogs,
    connections,
    console,
    databases,
    hub,
    jobs,
    policies,
    rehearsals,
    reports,
    results,
    site_records,
    sites,
    steps,
    workflows,
)
from .bases import *  # noqa: F403
from .catalogs import *  # noqa: F403
from .connections import *  # noqa: F403
from .console import *  # noqa: F403
from .databases import *  # noqa: F403
from .hub import *  # noqa: F403
from .jobs import *  # noqa: F403
from .limit import Limit as Limit
from .policies import *  # noqa: F403
from .rehearsals import *  # noqa: F403
from .reports import *  # noqa: F403
from .results import *  # noqa: F403
from .site_records import *  # noqa: F403
from .sites import *  # noqa: F403
from .steps import *  # noqa: F403
from .workflows import *  # noqa: F403

_SUBJECTS = (
    sites,
    results,
    hub,
    connections,
    jobs,
    bases,
    steps,
    databases,
    rehearsals,
    workflows,
    reports,
    policies,
    site_records,
    catalogs,
    console,
)  # in the order of the page


def table() -> tuple[Limit, ...]:
    """Return all limits, by subject and in order of definition."""
    return tuple(value for subject in _SUBJECTS for value in vars(subject).values() if isinstance(value, Limit))
