"""The sites of one fit, and the sum of their answers to a request.  PURE"""

from __future__ import annotations

from collections.abc import Sequence

from ....api.limits import CARD_BYTES
from ....api.result import Absence
from ....errors import JobFailed
from ....privacy.secure_aggregation import secure_sum
from ....privacy.secure_aggregation.roster import to_json
from ....tensors.tree import Block
from ....workflows.encodings import OpaqueBytes, bytes_in
from ....workflows.peers import Message, ServerPeers
from ....workflows.requests import ANSWER, TRIES, BeginAgain, Requester
from .. import fixed_point
from ..tasks import ENROL, SUM, Request


class Cohort:
    """quorum: the fewest sites with which the fit counts. left_out: the sites that have dropped out, and why."""

    def __init__(self, peers: ServerPeers, quorum: int, *, masked: bool) -> None:
        self._peers = peers
        self._quorum = quorum
        self._masked = masked
        self._requester = Requester(peers, masked, self._leave_out)
        self._introductions: dict[str, str] = {}
        self._checksum: int | None = None
        self.left_out: dict[str, Absence] = {}

    @property
    def sites(self) -> tuple[str, ...]:
        """The sites that have enrolled, sorted."""
        return tuple(sorted(self._introductions))

    def enrol(self) -> None:
        """Find out which sites take part. Raises JobFailed if they are too few."""
        introduction = OpaqueBytes(2 * CARD_BYTES.value, lambda data, _: data.decode())
        candidates = [site for site in self._peers.clients if site not in self.left_out]
        answers = self._ask(candidates, Message(ENROL.name, 0, encodings={ANSWER: introduction}), Request())
        self._introductions = {site: bytes_in(each.parts[ANSWER]).decode() for site, each in answers.items()}
        self._checksum = None

    def total(self, request: Request, count: int) -> Block:
        """Return the sum of `count` numbers from each site. Raises BeginAgain and JobFailed."""
        parts = {secure_sum.ROSTER: secure_sum.roster_part(self._introductions)} if self._masked else {}
        encoding = secure_sum.encoding(1 + count * fixed_point.DIGITS)
        answers = self._ask(self.sites, Message(SUM.name, 0, parts, encodings={ANSWER: encoding}), request)
        if len(answers) < len(self.sites):
            raise BeginAgain
        integers = secure_sum.total([answer.parts[ANSWER] for answer in answers.values()])
        if integers is None:
            raise JobFailed("SumNotOpened", f"one of {', '.join(self.sites)} has sent wrong masks or sums")
        self._check_rows(int(integers[0]))
        return fixed_point.decode(integers[1:])

    def _check_rows(self, checksum: int) -> None:
        """Raise JobFailed unless all sums of the fit are over the same rows."""
        if self._checksum not in (None, checksum):
            remedy = "give the script the same rows in every process"
            raise JobFailed("DataChanged", f"the rows of a site have changed during the fit; {remedy}")
        self._checksum = checksum

    def _ask(self, sites: Sequence[str], task: Message, request: Request) -> dict[str, Message]:
        """Return the answers by site, and leave the other sites out. Raises BeginAgain and JobFailed."""
        answers, evading = self._requester.ask(sites, task, to_json(request), self._quorum)
        why = f"it has not answered in {TRIES} tries"
        if evading and (len(answers) < self._quorum or self._peers.required.intersection(evading)):
            raise JobFailed("QuorumNotMet", f"the fit cannot do without {', '.join(evading)}: {why}")
        for site in evading:
            self._leave_out(site, Absence("Malformed", why))
        return answers

    def _leave_out(self, site: str, why: Absence) -> None:
        self.left_out[site] = why
        self._peers.refuse(site, why)
