"""A series: the ordinary jobs that `--vary`, `--seeds` and `--baseline` make of one job file.  PURE"""

from __future__ import annotations

import hashlib
import itertools
import math
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NoReturn

from fedjob.api import FederatedJob
from fedjob.api.limits import SERIES_JOBS
from fedjob.api.v1alpha1.tracking import MOST_TRACKED
from fedjob.base.text.formatting import names_text, plural
from fedjob.jobfile import defaults
from fedjob.jobfile.baseline import baseline_of
from fedjob.jobfile.errors import JobFileError, Problem, shown
from fedjob.jobfile.free_text import FreeValue, find_varied, list_free_values
from fedjob.jobfile.load import loads, text_of
from fedjob.jobfile.overrides import Override
from fedjob.jobfile.steps import join_steps, split_steps

SEED_FIELD = "workflow.seed"
_TYPE_FIELD = "workflow.type"
_VARY = "--vary"
_ALONE = "alone"
_NAME_CHARACTERS = 40  # of a job
_HASH_CHARACTERS = 6
# A number or a lowercase word: no other value has the same spelling in a name.
_PLAIN_VALUE = re.compile(r"-?[0-9]+(\.[0-9]+)?(e-?[0-9]+)?|[a-z][a-z0-9]*")
_OPENING = ("(", "[", "{")
_CLOSING = (")", "]", "}")
# Text in quotes, as YAML writes it, or else one character. A quote within a word is an apostrophe.
_TOKEN = re.compile(r"""(?<!\w)'(?:[^']|'')*'|(?<!\w)"(?:[^"\\]|\\.)*"|.""", re.DOTALL)

Settings = tuple[Override, ...]


@dataclass(frozen=True)
class SeriesOptions:
    """What makes a series of a job. vary: each as FIELD=a,b,c. seeds: None for only the job's own."""

    vary: Sequence[str] = ()
    seeds: int | None = None
    baseline: bool = False

    def __bool__(self) -> bool:
        """Return whether any option is given."""
        return bool(self.vary or self.seeds is not None or self.baseline)


@dataclass(frozen=True)
class Member:
    """A job of a series. settings: the varied fields that it stands for. is_baseline: `--baseline` has added it."""

    job: FederatedJob
    settings: Settings
    is_baseline: bool = False

    @property
    def name(self) -> str:
        """Name of the job."""
        return self.job.metadata.name

    @property
    def text(self) -> str:
        """What sets the job apart, for people: "FOLD=0, each site alone"."""
        words = [f"{_label(each)}={each.value}" for each in self.settings]
        return ", ".join([*words, "each site alone"] if self.is_baseline else words)


@dataclass(frozen=True)
class Series:
    """The jobs of a series, in the order in which they run.

    name: of the last job in the file. earlier_steps: the number of jobs before that one, which are the first members.
    """

    name: str
    members: tuple[Member, ...]
    earlier_steps: int = 0

    @property
    def jobs(self) -> list[FederatedJob]:
        """The job of each member."""
        return [member.job for member in self.members]

    def map_jobs(self, change: Callable[[FederatedJob], FederatedJob]) -> Series:
        """Return the series with a change to each job."""
        return replace(self, members=tuple(replace(each, job=change(each.job)) for each in self.members))

    def describe(self) -> Iterator[str]:
        """Yield what a user should know before the first job starts; the total privacy loss comes first."""
        yield from _describe_privacy_loss(self.jobs)
        names = names_text([member.name for member in self.members], 4)
        yield f"{'study ' if self.earlier_steps else 'series'}  {plural(len(self.members), 'job')}: {names}"
        has_baseline = any(member.is_baseline for member in self.members)
        if has_baseline and any(map(_hides_updates, self.members)):
            yield "privacy a baseline has neither secure aggregation nor encryption: its server reads each site's model"


def plan_series(
    text: str,
    source: str,
    overrides: Sequence[Override],
    options: SeriesOptions,
    sites: int | None = None,
    *,
    resume: bool = False,
    is_local: bool = False,
) -> Series:
    """Return the jobs for every combination of values, each followed by its baseline. Raises JobFileError.

    Without options, these are the file's own jobs. The options apply to the last one. text, source, overrides, sites: as for `loads`.
    resume: the jobs may have started with the defaults of an earlier release. is_local: their sites are simulated.
    """
    read_job = partial(loads, sites=sites, defaults_version=None if resume else defaults.CURRENT)
    *steps, (text, overrides) = split_steps(text, source, overrides)
    earlier = [read_job(each, source, own) for each, own in steps]
    read = partial(read_job, text, source)
    axes = [parse_axis(each) for each in options.vary]
    _check_size(axes, options)
    first = read([*overrides, *(axis[0] for axis in axes)])
    join = join_steps([*earlier, first], source)
    before = tuple(Member(job, ()) for job in earlier)
    if not options:
        return Series(first.metadata.name, (*before, Member(first, ())), len(earlier)).map_jobs(join)
    if options.seeds is not None:
        seeds = range(first.spec.workflow.seed, first.spec.workflow.seed + options.seeds)
        axes.append([Override(SEED_FIELD, str(seed), "--seeds") for seed in seeds])

    members = [Member(read([*overrides, *settings], warn=False), settings) for settings in itertools.product(*axes)]
    _check_distinct(members)
    varied = [list_free_values(member.job.spec) for member in members]
    if options.baseline:
        members = _add_baselines(members, is_local=is_local)
    members = [_track_varied(member, varied) for member in members]
    renamed = _rename(members, first.metadata.name)
    return Series(first.metadata.name, (*before, *renamed), len(earlier)).map_jobs(join)


def load_jobs(path: Path, overrides: Sequence[Override] = ()) -> list[FederatedJob]:
    """Return the job in a file, or the steps of its study. Raises JobFileError."""
    return plan_series(text_of(path), str(path), overrides, SeriesOptions()).jobs


def parse_axis(text: str) -> list[Override]:
    """Return an override for each value of `FIELD=a,b,c`. Raises JobFileError."""
    field, _, listed = text.partition("=")
    values = _split_values(listed)
    if not field or not all(values):
        _reject(
            _VARY,
            f"got {shown(text)}, expected FIELD=VALUE,VALUE,… without an empty value, e.g. trainer.env.LR=0.1,0.01",
        )
    return [Override(field, value, _VARY) for value in values]


def _split_values(listed: str) -> list[str]:
    """Return the text between commas, except those within brackets or quotes. Raises JobFileError."""
    values = [""]
    depth = 0
    for token in _TOKEN.findall(listed):
        if token == "," and not depth:
            values.append("")
            continue
        values[-1] += token
        if token in _OPENING:
            depth += 1
        elif token in _CLOSING:
            depth = max(depth - 1, 0)
    if depth:
        _reject(_VARY, f"a bracket in {shown(values[-1])} is not closed; close it, or put the value in quotes")
    return [value.strip() for value in values]


def _check_size(axes: Sequence[Sequence[Override]], options: SeriesOptions) -> None:
    if options.seeds is not None and options.seeds < 1:
        _reject("--seeds", f"got {options.seeds}, expected the number of seeds, at least 1")
    count = math.prod(map(len, axes)) * (options.seeds or 1)
    if count > SERIES_JOBS.value:
        given = _VARY if axes else "--seeds"
        _reject(given, f"the series has {count:,} jobs, expected at most {SERIES_JOBS.value}; split it")


def _check_distinct(members: Sequence[Member]) -> None:
    """Reject a series in which a job would run twice: a mean would count it twice."""
    seen: dict[str, Member] = {}
    for member in members:
        earlier = seen.setdefault(_identify(member.job), member)
        if earlier is not member:
            both = f"{earlier.text} and {member.text}"
            _reject(_VARY, f"{both} give the same job; vary each field of the spec once, and list each value once")


def _add_baselines(members: Sequence[Member], *, is_local: bool) -> list[Member]:
    """Put each baseline after its job. Jobs that differ only in how they federate share one."""
    baselines = [baseline_of(member.job, is_local=is_local) for member in members]
    identities = [_identify(job) for job in baselines]
    extended = []
    for at, member in enumerate(members):
        extended.append(member)
        if identities.index(identities[at]) != at:
            continue
        sharing = [each for each, identity in zip(members, identities, strict=True) if identity == identities[at]]
        common = tuple(setting for setting in member.settings if all(setting in each.settings for each in sharing))
        extended.append(Member(baselines[at], common, is_baseline=True))
    return extended


def _track_varied(member: Member, series: Sequence[Mapping[str, FreeValue]]) -> Member:
    """Let trackers show the text that sets a job apart from the others."""
    spec = member.job.spec
    if not (paths := find_varied(spec, series)):
        return member
    listed = tuple(dict.fromkeys([*(spec.tracked_parameters or ()), *paths]))
    spec = spec.model_copy(update={"tracked_parameters": listed[:MOST_TRACKED]})
    return replace(member, job=member.job.model_copy(update={"spec": spec}))


def _identify(job: FederatedJob) -> str:
    return job.spec.model_dump_json()


def _rename(members: Sequence[Member], base: str) -> tuple[Member, ...]:
    """Name each job after its own settings, so that a repeated or extended series finds its earlier jobs."""
    names = [_choose_name(member, base) for member in members]
    uses = Counter(names)
    renamed = []
    for member, chosen in zip(members, names, strict=True):
        name = chosen if uses[chosen] == 1 else _add_hash(chosen, member)
        metadata = member.job.metadata.model_copy(update={"name": name})
        job = member.job.model_copy(update={"metadata": metadata})
        renamed.append(replace(member, job=job))
    return tuple(renamed)


def _choose_name(member: Member, base: str) -> str:
    name = _spell_name(member, base)
    if len(name) <= _NAME_CHARACTERS and all(map(_is_plain, member.settings)):
        return name
    return _add_hash(name, member)


def _is_plain(setting: Override) -> bool:
    """Return whether a name tells this value from every other value of its field."""
    return _path(setting) == _TYPE_FIELD or _PLAIN_VALUE.fullmatch(setting.value) is not None


def _spell_name(member: Member, base: str) -> str:
    words = []
    for setting in _sort_settings(member):
        if _path(setting) != _TYPE_FIELD:
            words.append(_label(setting))
        if re.match("-[0-9.]", setting.value):
            words.append("minus")
        words.append(setting.value)
    if member.is_baseline:
        words.append(_ALONE)
    return "-".join([base, *re.findall("[a-z0-9]+", " ".join(words).lower())])


def _add_hash(name: str, member: Member) -> str:
    """Return the start of a name, with a hash of the job's settings."""
    settings = [(_path(each), each.value) for each in _sort_settings(member)]
    described = ascii((name, settings, member.is_baseline))
    end = hashlib.sha256(described.encode()).hexdigest()[:_HASH_CHARACTERS]
    if member.is_baseline:
        name = name.removesuffix(f"-{_ALONE}")
        end = f"{end}-{_ALONE}"
    start = name[: _NAME_CHARACTERS - len(end) - 1].rstrip("-")
    return f"{start}-{end}"


def _sort_settings(member: Member) -> list[Override]:
    """Return the settings in an order that does not depend on that of the options. The seed comes last."""
    return sorted(member.settings, key=lambda each: (_path(each) == SEED_FIELD, _path(each)))


def _path(setting: Override) -> str:
    return setting.field.removeprefix("spec.")


def _label(setting: Override) -> str:
    """Return the last step of a field; for the field of a site, after the site: "LR", "north.LR"."""
    steps = _path(setting).split(".")
    if steps[0] == "sites" and len(steps) > 2:
        return f"{steps[1]}.{steps[-1]}"
    return steps[-1]


def _describe_privacy_loss(jobs: Sequence[FederatedJob]) -> Iterator[str]:
    """Yield the sum of all jobs' ε and δ, which bounds the loss under any composition."""
    noised = [noise for job in jobs if (noise := job.spec.privacy.differential)]
    if not noised:
        return
    epsilon = math.fsum(noise.epsilon for noise in noised)
    delta = math.fsum(noise.delta for noise in noised)
    total = f"privacy total ε up to {epsilon:g} at δ {delta:g} for each site, from {plural(len(noised), 'job')}"
    if plain := len(jobs) - len(noised):
        yield f"{total}; no ε bounds the {plural(plain, 'job')} without differential privacy"
    else:
        yield f"{total}; a site's budget is charged for each"


def _hides_updates(member: Member) -> bool:
    spec = member.job.spec
    return spec.privacy.masks or spec.workflow.traits.models_stay_at_sites


def _reject(option: str, message: str) -> NoReturn:
    raise JobFileError(option, [Problem(message)])
