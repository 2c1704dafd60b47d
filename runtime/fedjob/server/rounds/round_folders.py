"""The folders of a job's rounds, the journals of the open ones, and retries while their disk is full."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ...base.files import list_matches, reclaim, recycle
from ...errors import JobFailed
from ...telemetry.conditions import Conditions
from ...transport.objects import disk_space
from ..state import journal
from ..state.journal import Journal
from .monitor import Monitor

_SERVER = "the server"
_FULL_SECONDS = 86_400.0
_RETRY_SECONDS = 1.0  # between two tries on a full disk


class RoundFolders:
    """The rounds on disk. A round is open from `open_journal` until `archive_rounds`.

    root: the folder that contains them. recycled: holds files of closed rounds, for the next round to overwrite.
    """

    def __init__(self, root: Path, monitor: Monitor, conditions: Conditions) -> None:
        self.root = root
        self.recycled = root / disk_space.RECYCLED_FOLDER
        self._monitor = monitor
        self._conditions = conditions
        self._journals: dict[int, Journal] = {}

    def open_journal(self, number: int) -> Journal:
        """Return the journal of a round; open the round if necessary. Only the workflow's thread calls this."""
        if number not in self._journals:
            folder = self.root / f"round-{number:06d}"
            self._journals[number] = self.retry_while_disk_full(partial(Journal, folder, self._monitor.now))
        return self._journals[number]

    def journal(self, number: int) -> Journal:
        """Return the journal of an open round."""
        return self._journals[number]

    def folder(self, number: int) -> Path:
        """Return the folder of an open round."""
        return self._journals[number].folder

    def open_rounds(self) -> frozenset[int]:
        """Return the numbers of the open rounds."""
        return frozenset(self._journals)

    def list_folders(self) -> list[Path]:
        """Return the folders of all rounds on disk, in order, including those that an earlier process has left."""
        return sorted(list_matches(self.root, "round-*"))

    def archive_rounds(self, staying: frozenset[int]) -> None:
        """Close all rounds except the staying ones: keep the last journal, and recycle the other files."""
        for number in sorted(self._journals.keys() - staying):
            closed = self._journals.pop(number)
            closed.close()
            journal.archive_closed_round(closed.folder)
            recycle(closed.folder.iterdir(), self.recycled)
            closed.folder.rmdir()

    def delete_archive(self) -> None:
        """Delete what only a further round would need: the recycled files, the deltas and the last round's journal."""
        shutil.rmtree(self.root / disk_space.DELTAS_FOLDER, ignore_errors=True)
        shutil.rmtree(self.recycled, ignore_errors=True)
        journal.forget(self.root)

    def close(self) -> None:
        """Close the journals' files and leave them on disk, as the end of the process does."""
        for each in self._journals.values():
            each.close()

    def retry_while_disk_full[T](self, work: Callable[[], T]) -> T:
        """Return what `work` returns; retry while the disk is full. Raises as `Monitor.wait` does, and after a day."""
        give_up_at = self._monitor.now() + _FULL_SECONDS
        while True:
            try:
                result = work()
            except OSError as e:
                if not disk_space.is_full(e):
                    raise
                reclaim(self.recycled.glob("*"))
                disk_space.drop_downloads(self.root)
                self._conditions.no_room(_SERVER, e, self.root)
                if self._monitor.now() >= give_up_at:
                    raise JobFailed("DeadlineExceeded", f"the server's disk has been full for a day: {e}") from e
            else:
                self._conditions.has_room(_SERVER)
                return result
            with self._monitor.locked():
                self._monitor.wait(_RETRY_SECONDS)


def round_number(folder: Path) -> int:
    """Return the number of the round that has this folder."""
    return int(folder.name.partition("-")[2])
