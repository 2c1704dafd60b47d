"""Which of a site's transfers use lossless deltas, and when the site and its server keep a base for them.  PURE"""

from __future__ import annotations

from dataclasses import dataclass

from ...transport.objects.time_saving import TimeSaving


@dataclass(frozen=True)
class DownloadPlan:
    """How to download a model.

    keeps_base: the model becomes the site's next base.
    asks_for_deltas: any such request, even one without a base, makes the server keep the model as its next base.
    names_base: the requests name the site's current base, so the server may code chunks against it.
    """

    keeps_base: bool = False
    asks_for_deltas: bool = False
    names_base: bool = False


class DeltaChoices:
    """The choices of one process.

    is_forced: by `losslessDeltas: Always`. is_masked: updates are masked, which makes them random.
    """

    def __init__(self, *, is_forced: bool, is_masked: bool) -> None:
        self.uploads = TimeSaving()
        self.downloads = TimeSaving(self.uploads)
        self._is_forced = is_forced
        self._is_masked = is_masked
        self._server_keeps_base = True  # as an earlier process may have asked it to

    def plan_download(self, *, has_room: bool) -> DownloadPlan:
        """Return the plan of the next download. has_room: the site's disk can take a base."""
        downloads_need_base = self._is_forced or self.downloads.needs_base()
        uploads_need_base = not self._is_masked and self.uploads.needs_base()
        keeps_base = has_room and (downloads_need_base or uploads_need_base)
        asks_for_deltas = has_room and downloads_need_base
        wants_deltas = self._is_forced or self.downloads.chooses_deltas()
        names_base = asks_for_deltas and wants_deltas and self._server_keeps_base

        self._server_keeps_base = asks_for_deltas
        return DownloadPlan(keeps_base, asks_for_deltas, names_base)

    def codes_upload(self) -> bool:
        """Return whether to code the next upload, if it has a base or needs none."""
        return not self._is_masked and (self._is_forced or self.uploads.chooses_deltas())
