"""The uploads that sites have open at the server, and the results that are being validated."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from pathlib import Path

from ...api.limits import OPEN_UPLOADS
from ...errors import TransportError
from ...transport.objects.partial import PartialUpload
from .monitor import Monitor


class UploadTable:
    """The open uploads, by site and by the stem of their files. Any thread may call it.

    At most one upload writes to a file, and a site has at most `OPEN_UPLOADS` open ones.
    """

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._uploads: dict[tuple[str, str], PartialUpload] = {}
        self._validating: set[str] = set()  # stems of results

    def open(self, site: str, stem: str, create: Callable[[], PartialUpload]) -> PartialUpload:
        """Create an upload in place of an earlier one to the same files. Raises TransportError if there are too many."""
        with self._monitor.locked():
            self.close(site, stem)
            if sum(owner == site for owner, _ in self._uploads) == OPEN_UPLOADS.value:
                raise TransportError(f"{site} already has {OPEN_UPLOADS.value} open uploads")
            upload = create()
            self._uploads[site, stem] = upload
            return upload

    def close(self, site: str, stem: str) -> None:
        """Close and forget a site's upload to these files, if it has one."""
        with self._monitor.locked():
            if (site, stem) in self._uploads:
                self._uploads.pop((site, stem)).close()

    def release(self, upload: PartialUpload) -> None:
        """Close an upload, and forget it unless a newer one has taken its place."""
        with self._monitor.locked():
            upload.close()
            self._uploads = {place: other for place, other in self._uploads.items() if other is not upload}

    def stop_writing(self, site: str, stem: str, folder: Path) -> None:
        """Close a site's upload to these files if they are in `folder`. It counts as open until its release."""
        with self._monitor.locked():
            upload = self._uploads.get((site, stem))
            if upload is not None and upload.folder == folder:
                upload.close()

    def close_outside(self, folders: Container[Path]) -> None:
        """Close and forget all uploads except those to these folders."""
        with self._monitor.locked():
            for (site, stem), upload in list(self._uploads.items()):
                if upload.folder not in folders:
                    self.close(site, stem)

    def unwritten_bytes(self) -> Counter[str]:
        """Return the disk space that each site's open uploads have yet to take."""
        unwritten = Counter[str]()
        with self._monitor.locked():
            for (site, _), upload in self._uploads.items():
                unwritten[site] += upload.unwritten()
        return unwritten

    @contextmanager
    def validating(self, stem: str) -> Iterator[None]:
        """Mark a result while it is validated without the lock. Raises as `check_not_validating` does."""
        with self._monitor.locked():
            self.check_not_validating(stem)
            self._validating.add(stem)
        try:
            yield
        finally:
            with self._monitor.locked():
                self._validating.discard(stem)

    def check_not_validating(self, stem: str) -> None:
        """Raise TransportError while an earlier upload of this result is being validated."""
        if stem in self._validating:
            raise TransportError("the previous upload of this result is still being validated; retry")
