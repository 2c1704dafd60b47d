"""Events from sites whose transfers an aggregator serves."""

from __future__ import annotations

from ...api.result import Absence
from ...errors import TransportError
from ...model.receipt import Receipt
from ...transport.wire import wire_pb2 as wire
from ..rounds.events import Result
from ..rounds.site_events import SiteEvents
from ..rounds.task_files import task_key


class RootEvents(SiteEvents):
    """Answers the questions of aggregators as the server would answer their sites."""

    def answer(self, question: wire.Item) -> wire.Answer:
        """Return the answer to a question about a site; see wire.proto."""
        try:
            with self._dispatcher.transaction():
                if question.HasField("download"):
                    return self._download(question.site, question.download)
                if question.HasField("announced"):
                    return self._announced(question.site, question.announced)
                return _verdict(self._stored(question.site, question.stored))
        except (TransportError, OSError) as e:
            return wire.Answer(retry=str(e))

    def arrived(self, name: str, moved: wire.Moved) -> None:
        """Count bytes of a result, unless its task is over."""
        with self._dispatcher.transaction():
            key = self._tasks.newest
            if self._tasks.waits_for(key, name):
                self._count(name, key, moved.size, moved.done, moved.total)
                self._sites.count_saved(name, moved.saved)

    def _download(self, name: str, digest: str) -> wire.Answer:
        file = self.object(name, digest)
        return wire.Answer(parts=[wire.Part(size=file.size, digest=digest)] if file else [], round=self.round)

    def _announced(self, name: str, announce: wire.Announce) -> wire.Answer:
        if isinstance(receipt := self._expected(name, announce), Receipt):
            return _verdict(receipt)
        sent = self._tasks.files(task_key(announce.key)).parts
        return wire.Answer(parts=[wire.Part(name=n, size=file.size, digest=file.digest) for n, file in sent.items()])

    def _stored(self, name: str, stored: wire.Stored) -> Receipt:
        announce, key = stored.announce, task_key(stored.announce.key)
        if isinstance(header := self._expected(name, announce), Receipt):
            return header
        if stored.HasField("refusal"):
            return self._decide(Result(name, key, refusal=Absence(stored.refusal.reason, stored.refusal.message)))
        described = zip(announce.parts, stored.shapes, strict=True)
        entries = {part.name: {"digest": part.digest, "shapes": shapes} for part, shapes in described}
        return self._take(name, self._tasks.files(key), announce.upload, header, {}, entries)


def _verdict(receipt: Receipt) -> wire.Answer:
    return wire.Answer(verdict=wire.Verdict(accepted=receipt.accepted, reason=receipt.reason, message=receipt.message))
