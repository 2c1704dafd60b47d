"""Objects in an SQLite file, with resource versions, generations, compare-and-swap and the deletion of owned objects.

The service and the commands open the same file. Each write is one transaction, which is on disk when it returns. The
rollback journal, unlike a write-ahead log, also works in a home folder on NFS.
"""

from __future__ import annotations

import contextlib
import json
import sqlite3
import uuid
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from fedjob.base.text.formatting import version_text
from fedjob.errors import StateError
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources.observed import Raw, stamp
from fedjob_operator.resources.plan import Delete, Manifest

from . import fields
from .fields import Owners

FORMAT: Final = 1
"""Version of the site's stored state: this file and the folders beside it."""

_SCHEMA: Final = (
    """CREATE TABLE objects (
        kind TEXT NOT NULL, namespace TEXT NOT NULL, name TEXT NOT NULL,
        uid TEXT NOT NULL UNIQUE, owner TEXT NOT NULL, version INTEGER NOT NULL,
        metadata TEXT NOT NULL, body TEXT NOT NULL, managers TEXT NOT NULL,
        PRIMARY KEY (kind, namespace, name))""",
    "CREATE INDEX objects_by_owner ON objects (owner)",
    "CREATE INDEX objects_by_version ON objects (version)",
    "CREATE TABLE counter (version INTEGER NOT NULL)",
    "INSERT INTO counter VALUES (0)",
    f"PRAGMA user_version = {FORMAT}",
)
_BUSY_SECONDS: Final = 10.0
_OWN_METADATA: Final = ("labels", "annotations", "ownerReferences")  # the store sets all other metadata itself
_NOT_CONTENT: Final = ("apiVersion", "kind", "metadata", "status")


@dataclass(frozen=True)
class _Row:
    raw: Manifest
    owners: Owners


class Database:
    """The objects of a site. Every method raises ApiError.

    on_deleted: called with each object that this process deletes. on_written: called after each of its transactions.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file. Raises StateError if it is damaged, or of a newer fedjob."""
        self.on_deleted: Callable[[Raw], None] = lambda _: None
        self.on_written: Callable[[], None] = lambda: None
        self._deleted: list[Raw] = []
        try:
            self._connection = sqlite3.connect(path, timeout=_BUSY_SECONDS, isolation_level=None)
            self._prepare(path)
        except (sqlite3.Error, ApiError) as e:
            raise StateError(f"{path}: {getattr(e, 'message', e)}") from e

    def _prepare(self, path: Path) -> None:
        if (found := self._read_format()) > FORMAT:
            raise StateError(f"{path}: the site's state has {version_text(found, FORMAT)}")
        for setting in ("journal_mode = TRUNCATE", "synchronous = FULL", "secure_delete = ON"):
            self._connection.execute(f"PRAGMA {setting}")
        if found:
            return
        with self._transaction("create the store"):
            for statement in () if self._read_format() else _SCHEMA:
                self._connection.execute(statement)

    def _read_format(self) -> int:
        return int(self._connection.execute("PRAGMA user_version").fetchone()[0])

    def close(self) -> None:
        """Close the file."""
        self._connection.close()

    # ---------------------------------------------------------------------------------------------------- reading

    def version(self) -> int:
        """Return the resource version of the latest write, by any process."""
        return int(self._query("SELECT version FROM counter")[0][0])

    def get(self, kind: str, namespace: str, name: str) -> Manifest | None:
        """Return an object, None if it does not exist."""
        row = self._find(kind, namespace, name)
        return row.raw if row is not None else None

    def select(
        self, kind: str, namespace: str, labels: Mapping[str, str] | None = None, *, only_metadata: bool = False
    ) -> list[Manifest]:
        """Return the objects of a namespace ("": of all) that have these labels, by name."""
        body = "'{}'" if only_metadata else "body"
        where = "kind = ? AND ? IN ('', namespace)"
        rows = self._query(f"SELECT metadata, {body} FROM objects WHERE {where} ORDER BY name", kind, namespace)
        found = (_assemble(*row) for row in rows)
        return [raw for raw in found if (labels or {}).items() <= (raw["metadata"].get("labels") or {}).items()]

    def list_uids(self, kind: str) -> list[str]:
        """Return the UIDs of all objects of a kind, without reading the objects."""
        return [uid for (uid,) in self._query("SELECT uid FROM objects WHERE kind = ?", kind)]

    def changed_since(self, version: int, kind: str) -> list[Manifest]:
        """Return the objects of a kind that were written after a resource version."""
        rows = self._query("SELECT metadata, body FROM objects WHERE version > ? AND kind = ?", version, kind)
        return [_assemble(*row) for row in rows]

    # ---------------------------------------------------------------------------------------------------- writing

    def create(self, manifest: Manifest, manager: str = names.FIELD_MANAGER) -> Manifest:
        """See `Cluster.create`."""
        what = _describe("POST", manifest)
        with self._transaction(what):
            if self._find_same(manifest) is not None:
                raise ApiError(409, "AlreadyExists", f'"{manifest["metadata"]["name"]}" already exists', what)
            content = _take_content(manifest)
            return self._store(manifest, None, content, fields.update({}, {}, content, _updater(manager)))

    def apply(
        self, manifest: Manifest, *, status: bool = False, force: bool = True, manager: str = names.FIELD_MANAGER
    ) -> Manifest:
        """See `Cluster.apply`."""
        what = _describe("PATCH", manifest)
        with self._transaction(what):
            old = self._find_same(manifest)
            if old is None and status:
                raise _not_found(manifest, what)
            _check_preconditions(manifest, old, what)
            wanted = {"status": manifest["status"]} if status else _take_content(manifest)
            stored = _take_content(old.raw, with_status=True) if old is not None else {}
            owners = old.owners if old is not None else {}
            try:
                result = fields.apply(stored, owners, wanted, f"{manager}/status" if status else manager, force=force)
            except fields.ConflictError as e:
                raise ApiError(409, "Conflict", f"Apply failed with 1 conflict: {e}", what) from None
            return self._store(manifest, old, *result)

    def replace(self, manifest: Manifest, *, status: bool = False) -> Manifest:
        """Replace an object, or its whole status. A different resourceVersion is a conflict."""

        def change(stored: Manifest) -> Manifest:
            if status:
                return {**stored, "status": manifest["status"]}
            return {**_take_content(manifest), **({"status": stored["status"]} if "status" in stored else {})}

        return self._update(manifest, change, names.FIELD_MANAGER, _describe("PUT", manifest))

    def patch(self, raw: Raw, patch: Mapping[str, Any], manager: str) -> Manifest:
        """Apply a JSON merge patch to an object. A different resourceVersion in the patch is a conflict."""
        place = {part: raw["metadata"][part] for part in ("name", "namespace")}
        target = {**raw, "metadata": {**patch.get("metadata", {}), **place}}

        def change(stored: Manifest) -> Manifest:
            return _take_content(fields.merge(stored, patch), with_status=True)

        return self._update(target, change, manager, _describe("PATCH", raw))

    def delete(self, target: Delete) -> None:
        """See `Cluster.delete`. A pod that may run is only marked, until its launcher calls `remove`."""
        what = f"DELETE {names.KINDS[target.kind].plural}"
        with self._transaction(what):
            old = self._find(target.kind, target.namespace, target.name)
            if old is None:
                return
            expected = {"uid": target.uid, **({"resourceVersion": target.version} if target.version else {})}
            _check_preconditions({"metadata": {"name": target.name, **expected}}, old, what)
            self._delete(old)

    def remove(self, raw: Raw) -> None:
        """Delete an object at once, such as a pod whose container is gone."""
        with self._transaction(_describe("DELETE", raw)):
            old = self._find_same(raw)
            if old is not None and old.raw["metadata"]["uid"] == raw["metadata"]["uid"]:
                self._remove(old)

    # ----------------------------------------------------------------------------------------------------- within

    def _update(self, target: Raw, change: Callable[[Manifest], Manifest], manager: str, what: str) -> Manifest:
        with self._transaction(what):
            old = self._find_same(target)
            if old is None:
                raise _not_found(target, what)
            _check_preconditions(target, old, what)
            stored = _take_content(old.raw, with_status=True)
            content = change(stored)
            return self._store(target, old, content, fields.update(stored, old.owners, content, _updater(manager)))

    def _store(self, target: Raw, old: _Row | None, content: Manifest, owners: Owners) -> Manifest:
        """Write an object unless it is unchanged, and return it."""
        content = json.loads(json.dumps(content))  # as it will be read, with lists for tuples
        metadata = old.raw["metadata"] if old is not None else _new_metadata(target)
        kept = {key: value for key, value in metadata.items() if key not in _OWN_METADATA}
        raw = {
            "apiVersion": target["apiVersion"],
            "kind": target["kind"],
            **content,
            "metadata": kept | content.get("metadata", {}),
        }
        if old is not None and (raw, owners) == (old.raw, old.owners):
            return raw
        if old is not None and _take_spec(raw) != _take_spec(old.raw):
            if old.raw.get("immutable"):
                raise ApiError(422, "Invalid", "field is immutable when `immutable` is set", _describe("PATCH", raw))
            raw["metadata"]["generation"] += 1
        row = self._write(_Row(raw, owners))
        owner = _find_owner(raw)
        if owner and not self._query("SELECT 1 FROM objects WHERE uid = ?", owner):
            self._delete(row)  # as the garbage collector of Kubernetes would, a moment later
        return row.raw

    def _write(self, row: _Row) -> _Row:
        self._connection.execute("UPDATE counter SET version = version + 1")
        version = self.version()
        metadata = {**row.raw["metadata"], "resourceVersion": str(version)}
        head = {"apiVersion": row.raw["apiVersion"], "kind": row.raw["kind"], "metadata": metadata}
        body = {key: value for key, value in row.raw.items() if key not in head}
        managers = {manager: sorted(owned) for manager, owned in row.owners.items()}
        place = row.raw["kind"], metadata["namespace"], metadata["name"]
        values = *place, metadata["uid"], _find_owner(row.raw), version, *map(json.dumps, (head, body, managers))
        self._connection.execute("INSERT OR REPLACE INTO objects VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", values)
        return _Row(head | body, row.owners)

    def _delete(self, row: _Row) -> None:
        raw = row.raw
        if raw["kind"] != names.POD.name:
            self._remove(row)
        elif "deletionTimestamp" not in raw["metadata"]:
            seconds = raw["spec"].get("terminationGracePeriodSeconds", 0)
            deadline = stamp(datetime.now(UTC) + timedelta(seconds=seconds))
            marks = {"deletionTimestamp": deadline, "deletionGracePeriodSeconds": seconds}
            self._write(_Row({**raw, "metadata": raw["metadata"] | marks}, row.owners))

    def _remove(self, row: _Row) -> None:
        uid = row.raw["metadata"]["uid"]
        self._connection.execute("DELETE FROM objects WHERE uid = ?", (uid,))
        self._connection.execute("UPDATE counter SET version = version + 1")
        self._deleted.append(row.raw)
        for owned in self._find_rows("owner = ?", uid):
            self._delete(owned)

    def _find_same(self, raw: Raw) -> _Row | None:
        return self._find(raw["kind"], raw["metadata"].get("namespace", ""), raw["metadata"]["name"])

    def _find(self, kind: str, namespace: str, name: str) -> _Row | None:
        return next(iter(self._find_rows("kind = ? AND namespace = ? AND name = ?", kind, namespace, name)), None)

    def _find_rows(self, where: str, *values: str) -> list[_Row]:
        rows = self._query(f"SELECT metadata, body, managers FROM objects WHERE {where}", *values)
        return [_Row(_assemble(metadata, body), _read_owners(managers)) for metadata, body, managers in rows]

    def _query(self, statement: str, *values: object) -> list[Any]:
        try:
            return self._connection.execute(statement, values).fetchall()
        except sqlite3.Error as e:
            raise ApiError(500, "InternalError", str(e), "read the site's store") from e

    @contextlib.contextmanager
    def _transaction(self, what: str) -> Iterator[None]:
        self._deleted = []
        try:
            with self._connection:
                self._connection.execute("BEGIN IMMEDIATE")
                yield
        except sqlite3.Error as e:  # such as a full disk
            raise ApiError(500, "InternalError", str(e), what) from e
        for raw in self._deleted:
            self.on_deleted(raw)
        self.on_written()


def _assemble(head: str, body: str) -> Manifest:
    raw: Manifest = json.loads(head) | json.loads(body)
    return raw


def _read_owners(text: str) -> Owners:
    return {manager: set(map(tuple, owned)) for manager, owned in json.loads(text).items()}


def _take_spec(raw: Raw) -> Manifest:
    return {key: value for key, value in raw.items() if key not in _NOT_CONTENT}


def _take_content(raw: Raw, *, with_status: bool = False) -> Manifest:
    """Return the fields of an object that managers own."""
    content = _take_spec(raw)
    if metadata := {key: value for key, value in raw.get("metadata", {}).items() if key in _OWN_METADATA and value}:
        content["metadata"] = metadata
    if with_status and "status" in raw:
        content["status"] = raw["status"]
    return content


def _new_metadata(manifest: Raw) -> Manifest:
    return {
        "name": manifest["metadata"]["name"],
        "namespace": manifest["metadata"].get("namespace", ""),
        "uid": str(uuid.uuid4()),
        "creationTimestamp": stamp(datetime.now(UTC)),
        "generation": 1,
    }


def _find_owner(raw: Raw) -> str:
    return next((str(owner["uid"]) for owner in raw["metadata"].get("ownerReferences", ())), "")


def _updater(manager: str) -> str:
    """Return the name under which a manager owns what it has created or replaced. Its applies do not remove that."""
    return f"{manager}/update"


def _check_preconditions(manifest: Raw, old: _Row | None, what: str) -> None:
    wanted = manifest["metadata"]
    if old is None:
        if "uid" in wanted:
            raise ApiError(409, "Conflict", f'uid mismatch: "{wanted["name"]}" does not exist', what)
        return
    for part in ("uid", "resourceVersion"):
        if wanted.get(part) not in (None, old.raw["metadata"][part]):
            raise ApiError(409, "Conflict", f'"{wanted["name"]}" has been modified: it has another {part}', what)


def _not_found(manifest: Raw, what: str) -> ApiError:
    return ApiError(404, "NotFound", f'"{manifest["metadata"]["name"]}" not found', what)


def _describe(verb: str, raw: Raw) -> str:
    kind = names.KINDS.get(raw["kind"])
    return f"{verb} {kind.plural if kind is not None else raw['kind']}"
