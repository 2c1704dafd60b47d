"""The snapshots of a local run: the results of its sites' queries, which it keeps until it is complete.

The jobs of a series share them. Each leaves its digest behind, so that a run which goes on later notices other rows.
"""

from __future__ import annotations

import logging
from pathlib import Path

from ..api import Site
from ..api.snapshot_orders import Orders
from ..api.v1alpha1.database import QueryLimits
from ..base.files import atomic_write, exists, list_matches, make_folder
from ..base.text.formatting import plural
from ..base.text.sanitize import hide_passwords
from ..databases import require_packages
from ..databases.erase import erase
from ..errors import ConfigError
from ..results import series_folder
from ..trust.policy.databases import find_database
from .paths import SNAPSHOTS, locate_data
from .run import LocalDatabase, Run

log = logging.getLogger("fedjob.local")


def provide_snapshots(run: Run, *, checks_account: bool) -> None:
    """Run each query whose result the run does not have yet. Raises ConfigError and OSError.

    checks_account: whether to refuse an account that may write, as a site does.
    """
    sites_by_file = {locate_data(run, site): site for site in run.job.spec.sites if site.query is not None}
    for file, site in sites_by_file.items():
        assert file is not None
        try:
            _provide(run, site, file.parent, checks_account=checks_account)
        except ConfigError as e:
            raise ConfigError(f"data {site.data}: {hide_passwords(str(e))}") from None


def _provide(run: Run, site: Site, folder: Path, *, checks_account: bool) -> None:
    assert site.query is not None
    database = run.data[str(site.data)]
    assert isinstance(database, LocalDatabase)
    policy = run.policies.get(site.name)
    at_site = find_database(policy.spec, site.data) if policy else None
    orders = Orders(url=database.url, query=site.query, limits=at_site.limits if at_site else QueryLimits())

    make_folder(folder.parent, 0o700)  # the database may not let other accounts read these rows
    make_folder(folder)
    record = folder.with_suffix(".sha256")
    expected_digest = record.read_text(encoding="ascii") if exists(record) else None
    if expected_digest is None:
        log.warning("data    %s: running the query", site.data)
    with require_packages():
        from ..databases.snapshot import provide_snapshot

        receipt = provide_snapshot(
            orders, folder, expected_digest, password=database.password, checks_account=checks_account
        )
    atomic_write(record, receipt.digest.encode())
    log.warning("data    %s: snapshot of %s", site.data, plural(receipt.rows, "row"))


def delete_own_snapshots(run: Run) -> None:
    """Delete the snapshots of a complete run, unless other jobs of its series may need them."""
    if not series_folder.is_series(run.folder.parent):
        delete_snapshots(run.folder)


def delete_snapshots(parent: Path) -> None:
    """Delete the snapshots in the directory of a run or a series."""
    try:
        for folder in filter(Path.is_dir, list_matches(parent / SNAPSHOTS, "*")):
            erase(folder)
    except OSError as e:
        log.warning("cannot delete the rows in %s: %s; delete them yourself", parent / SNAPSHOTS, e.strerror)
