"""What a site has spent of a job's ε, and whether it may train once more.  PURE"""

from __future__ import annotations

import hashlib
from collections import Counter

from pydantic import BaseModel, ConfigDict, NonNegativeInt

from ...api.accounting import Mechanism, epsilon
from ...api.config import Noise
from .settings import mechanism

BUDGET_SPENT = "BudgetSpent"


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class FrozenUpdate(_Part):
    """A noised update. base: digest of the task's model. update, keep: digests of its files; "" without kept state."""

    round: int
    base: str
    header: str
    update: str
    keep: str = ""


class Spending(_Part):
    """The trainings of a site.

    mechanisms: one for each noise that the job has had. next_round: after the highest one that the site has trained.
    irregular: it has trained a round twice or with other noise, so that the server cannot count for it.
    frozen: the last update. charged: steps by the account of the ledger that has covered them. adopted: digest of the
    last record that was added to this one.
    """

    mechanisms: tuple[Mechanism, ...] = ()
    trainings: int = 0
    next_round: int = 0
    irregular: bool = False
    frozen: FrozenUpdate | None = None
    charged: dict[str, NonNegativeInt] = {}
    adopted: str = ""

    def after(self, noise: Noise, number: int) -> Spending:
        """Return the spending after one more training, in the round of this number."""
        new = mechanism(noise, 1)
        others = tuple(each for each in self.mechanisms if each[:2] != new[:2])
        steps = sum(each.steps for each in self.mechanisms if each[:2] == new[:2])
        covered = {noise.charged.account: new.steps} if noise.charged else {}
        return Spending(
            mechanisms=(*others, new._replace(steps=steps + new.steps)),
            trainings=self.trainings + 1,
            next_round=max(self.next_round, number + 1),
            irregular=self.irregular or number < self.next_round or bool(others),
            frozen=self.frozen,
            charged=dict(Counter(self.charged) + Counter(covered)),
            adopted=self.adopted,
        )

    def adopting(self, other: Spending) -> Spending:
        """Return the spending with the trainings of another record, unless it has them already."""
        if (digest := hashlib.sha256(other.encoded()).hexdigest()) == self.adopted:
            return self
        return Spending(
            mechanisms=(*self.mechanisms, *other.mechanisms),
            trainings=self.trainings + other.trainings,
            next_round=max(self.next_round, other.next_round),
            irregular=self.irregular or other.irregular or bool(self.trainings),
            frozen=self.frozen or other.frozen,
            charged=dict(Counter(self.charged) + Counter(other.charged)),
            adopted=digest,
        )

    def objection(self, noise: Noise, rounds: int) -> str:
        """Return why the site may not train once more, or "". rounds: of the job."""
        after = self.after(noise, 0)
        if self.trainings >= rounds or epsilon(after.mechanisms, noise.delta) > noise.epsilon:
            bound = f"epsilon {noise.epsilon:g} (spec.privacy.differential)"
        elif noise.charged and after.charged[noise.charged.account] > noise.charged.steps:
            bound = "the rounds that its privacy budget was charged for"
        else:
            return ""
        return (
            f"{BUDGET_SPENT}: this site has trained {self.trainings} times, and once more would exceed {bound}; only a "
            "new job can train further"
        )

    def encoded(self) -> bytes:
        """Return the content of its file: a line of JSON, and a line with its SHA-256."""
        unset = {name for name in ("charged", "adopted") if not getattr(self, name)}  # earlier readers reject them
        return _with_checksum(self.model_dump_json(exclude=unset).encode())


def decoded(data: bytes) -> Spending:
    """Return the spending in a file. Raises ValueError if the file is damaged."""
    line = data.partition(b"\n")[0]
    if data != _with_checksum(line):
        raise ValueError("its checksum does not match")
    return Spending.model_validate_json(line)


def _with_checksum(line: bytes) -> bytes:
    return b"%s\n%s\n" % (line, hashlib.sha256(line).hexdigest().encode())
