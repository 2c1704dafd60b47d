"""Splits of one dataset between the sites of an experiment: IID, or with skewed labels or quantities.

Every site computes the split by itself, so all must draw the same numbers. NumPy keeps the streams of `RandomState`
fixed between its versions, but not those of `Generator`.

Each class has a random stream of its own, so that a site gets the same share of it in a training set and a test set.

The skews follow Li et al., "Federated Learning on Non-IID Data Silos: An Experimental Study", ICDE 2022.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from numbers import Integral, Real
from typing import Any

import numpy as np
from numpy.typing import NDArray

Rows = NDArray[np.int64]
_Counts = NDArray[np.int64]  # numbers of rows, by class and site
_Floats = NDArray[np.float64]

_OPTIONS = {"iid": (), "dirichlet": ("alpha", "bins"), "label": ("classes", "bins"), "quantity": ("alpha",)}
_ALPHA = 0.5
_GOLDEN_RATIO = (math.sqrt(5) - 1) / 2
# Whole numbers are taken for a regression target if there are many different ones, and they seldom repeat.
_MANY_CLASSES = 20
_FEW_ROWS_PER_CLASS = 3


def position(site: object, sites: int | Iterable[str]) -> tuple[int, int]:
    """Return a site's position among the sorted sites, and their number. Raises ValueError."""
    names = sorted(sites) if isinstance(sites, Iterable) and not isinstance(sites, str) else None
    count = _whole("sites", sites if names is None else len(names), 1)
    if names is not None and len(set(names)) < count:
        raise ValueError("partition(): sites repeats a name, expected each name once")
    if isinstance(site, str) and names is not None:
        if site not in names:
            raise ValueError(f"partition(): site is {site!r}, expected one of the sites, such as {names[0]!r}")
        return names.index(site), count
    if isinstance(site, bool) or not isinstance(site, Integral) or not 0 <= int(site) < count:
        raise ValueError(f"partition(): site is {site!r}, expected a position from 0 to {count - 1}")
    return int(site), count


def split(labels: Any, method: str, sites: int, seed: int, min_rows: int, **options: Any) -> list[Rows]:
    """Return the rows of each site, in random order. `fedjob.partition` documents the arguments."""
    _check_options(method, options)
    count = _count(labels)
    if count < sites * _whole("min_rows", min_rows, 1):
        raise ValueError(
            f"partition(): {count} rows are too few for {sites} sites with at least {min_rows} each; use fewer sites "
            "or more data"
        )
    rng = np.random.RandomState(np.random.MT19937(_whole("seed", seed, 0)))
    rows = rng.permutation(count).astype(np.int64)
    alpha = _ALPHA if options["alpha"] is None else _alpha(options["alpha"])
    if method == "iid":
        return [rng.permutation(part) for part in np.array_split(rows, sites)]
    if method == "quantity":
        names, classes = [""], np.zeros(count, np.int64)
    else:
        names, classes = _classes(labels, method, options["bins"])
    sizes, streams = np.bincount(classes).tolist(), _streams(seed, names)
    if method == "label":
        counts, claims = _deal_by_label(streams, sizes, sites, _whole("classes", options["classes"], 1))
    else:
        counts, claims = _deal_by_dirichlet(streams, sizes, sites, alpha)
    _fill(counts, claims, min_rows)
    return [rng.permutation(part) for part in _parts(rows, classes[rows], counts)]


def split_groups(
    labels: Any, groups: Sequence[str], method: str, sites: int, seed: int, min_rows: int, **options: Any
) -> list[Rows]:
    """Return the rows of each site as `split` does, but deal whole groups. groups: the name of each row's."""
    _check_options(method, options)
    if len(groups) != _count(labels):
        raise ValueError(f"partition(): groups has {len(groups)} IDs, expected one for each of {_count(labels)} rows")
    members: dict[str, list[int]] = {name: [] for name in sorted(set(groups))}
    for row, name in enumerate(groups):
        members[name].append(row)
    rows_of_groups = list(members.values())
    if len(members) < sites * _whole("min_rows", min_rows, 1):
        what = f"{len(members)} groups are too few for {sites} sites with at least {min_rows} each"
        raise ValueError(f"partition(): {what}; use fewer sites or more data")

    group_labels: Any = len(members)
    if method in ("dirichlet", "label"):
        names, classes = _classes(labels, method, options["bins"])
        group_labels = [names[np.bincount(classes[rows]).argmax()] for rows in rows_of_groups]
    dealt = split(group_labels, method, sites, seed, min_rows, **{**options, "bins": None})
    rng = np.random.RandomState(np.random.MT19937(seed))
    return [rng.permutation(np.array([row for at in own for row in rows_of_groups[at]], np.int64)) for own in dealt]


# ------------------------------------------------------------------------------------------------------ dealing


def _streams(seed: int, names: Sequence[str]) -> Iterator[np.random.RandomState]:
    """Yield a generator for each class, seeded by its name. It is valid until the next: a new one is 20 times slower."""
    rng = np.random.RandomState(0)
    for name in names:
        digest = hashlib.sha256(f"{seed}/{name}".encode(errors="surrogatepass")).digest()
        rng.seed(np.frombuffer(digest, "<u4"))
        yield rng


def _deal_by_dirichlet(
    streams: Iterable[np.random.RandomState], sizes: list[int], sites: int, alpha: float
) -> tuple[_Counts, _Floats]:
    """Divide each class in shares from a symmetric Dirichlet distribution; return the counts and the log-shares."""
    counts, claims = np.empty((len(sizes), sites), np.int64), np.empty((len(sizes), sites))
    for each, rng in enumerate(streams):
        # Gamma(alpha) as Gamma(alpha + 1) × U^(1 / alpha), in logarithms: for a small alpha, all draws would round to 0.
        logs = np.log(rng.standard_gamma(alpha + 1, sites)) + np.log1p(-rng.random_sample(sites)) / alpha
        logs -= logs.max()
        ends = np.cumsum(np.exp(logs))
        # Every prefix of this sequence is evenly spread, so a site with a class in a small set has it in a larger one.
        # Its start is random, so that rounding favours no site.
        places = (rng.random_sample() + np.arange(sizes[each]) * _GOLDEN_RATIO) % 1
        counts[each] = np.bincount(np.searchsorted(ends, places * ends[-1]), minlength=sites)
        claims[each] = logs - np.log(ends[-1])
    return counts, claims


def _deal_by_label(
    streams: Iterable[np.random.RandomState], sizes: list[int], sites: int, classes: int
) -> tuple[_Counts, _Floats]:
    """Divide each class evenly between its holders; return the counts, and claims that are highest for holders."""
    fewest = math.ceil(len(sizes) / sites)
    if not fewest <= classes <= len(sizes):
        raise ValueError(
            f"partition(): classes is {classes}, expected {fewest} to {len(sizes)}, so that {sites} sites cover the "
            f"{len(sizes)} classes of the labels"
        )
    draws = np.array([rng.random_sample(sites) for rng in streams])
    holds = _match(draws, classes)
    claims = draws + holds
    counts = np.zeros(holds.shape, np.int64)
    for each, size in enumerate(sizes):
        holders = np.argsort(-claims[each], kind="stable")[: holds[each].sum()]
        counts[each] = np.bincount(np.resize(holders, size), minlength=sites)
    return counts, claims


def _match(draws: _Floats, classes: int) -> NDArray[np.bool_]:
    """Return whether each class is held by each site: `classes` for each site, and about equally many holders.

    Pairs are taken in the order of their draws, so most of them stay if another class is absent.
    """
    count, sites = draws.shape
    holds = np.zeros(draws.shape, bool)
    holders, held = [0] * count, [0] * sites
    pairs = np.argsort(-draws, axis=None, kind="stable").tolist()
    most_holders = sites * classes // count
    while min(held) < classes:
        for pair in pairs:
            each, site = divmod(pair, sites)
            if held[site] < classes and holders[each] < most_holders and not holds[each, site]:
                holds[each, site] = True
                holders[each] += 1
                held[site] += 1
        most_holders += 1
    return holds


def _fill(counts: _Counts, claims: _Floats, min_rows: int) -> None:
    """Move rows to the sites with fewer than `min_rows`, of the classes to which each has the highest claim."""
    totals = counts.sum(axis=0)
    for site in np.flatnonzero(totals < min_rows):
        for each in np.argsort(-claims[:, site], kind="stable"):
            while totals[site] < min_rows and (spare := np.minimum(counts[each], totals - min_rows)).max() > 0:
                donor = spare.argmax()
                moved = min(spare[donor], min_rows - totals[site])
                counts[each, [donor, site]] += -moved, moved
                totals[[donor, site]] += -moved, moved


def _parts(rows: Rows, classes: Rows, counts: _Counts) -> list[Rows]:
    """Return the rows of each site. classes: of `rows`, in their order."""
    by_class = rows[np.argsort(classes, kind="stable")]
    owners = np.repeat(np.tile(np.arange(counts.shape[1]), len(counts)), counts.ravel())
    by_site = by_class[np.argsort(owners, kind="stable")]
    return np.split(by_site, np.cumsum(counts.sum(axis=0))[:-1])


# ------------------------------------------------------------------------------------------------------- labels


def _count(labels: Any) -> int:
    if isinstance(labels, Integral):
        return _whole("labels", labels, 0)
    if hasattr(labels, "toarray"):  # a sparse matrix has no length
        return int(labels.shape[0])
    # A DataLoader has a length, that of its batches, but no index.
    if hasattr(labels, "__getitem__") and not isinstance(labels, str | bytes | Mapping):
        with contextlib.suppress(TypeError):  # a scalar, or a stream
            return len(labels)
    raise TypeError(f"partition(): labels is a {type(labels).__name__}, expected a label for each row, or their number")


def _classes(labels: Any, method: str, bins: int | Iterable[float] | None) -> tuple[list[str], Rows]:
    """Return the sorted names of the classes, and each row's position among them."""
    if isinstance(labels, Integral):
        raise TypeError(f'partition(): labels is the number {labels}, expected a label for each row for "{method}"')
    values = _values(labels)
    for row, value in enumerate(values):
        if not _is_label(value):
            raise ValueError(
                f"partition(): the label of row {row} is {value!r:.60}, expected a number or a string; drop such "
                "rows, or give them a class"
            )
    distinct = set(values)
    numeric = all(isinstance(value, Real) for value in distinct)
    if bins is not None:
        if not numeric:
            raise ValueError("partition(): bins needs labels that are numbers; omit it for classes")
        values = _assign_bins(values, bins)
    elif numeric and _continuous(distinct, len(values)):
        raise ValueError(
            f"partition(): the labels look continuous, with {len(distinct)} values in {len(values)} rows; pass "
            "bins=10 to use their deciles as classes, or convert them to strings if they are classes"
        )
    name_of = {value: _name(value) for value in set(values)}
    names = sorted(set(name_of.values()))
    numbers = {name: number for number, name in enumerate(names)}
    return names, np.array([numbers[name_of[value]] for value in values], np.int64)


def _assign_bins(values: list[Any], bins: int | Iterable[float]) -> list[Any]:
    """Return the class of each value of a continuous target. bins: a number of quantile bins, or their inner edges."""
    if isinstance(bins, Iterable):
        edges = list(bins)
        if not edges or not all(isinstance(edge, Real) for edge in edges) or not (np.diff(edges) > 0).all():
            raise ValueError(f"partition(): bins is {bins!r:.60}, expected a number of bins, or ascending edges")
        return list(np.searchsorted(edges, values, side="right").tolist())
    count = _whole("bins", bins, 2)
    if len(set(values)) <= count:  # by their ranks, one more row could give tied values another class
        return [repr(float(value) + 0.0) for value in values]
    ranks = np.searchsorted(np.sort(values), values)  # equal values share a bin
    return list((ranks * count // len(values)).tolist())


def _name(label: Any) -> str:
    """Return a label as text, whatever its type: 1, 1.0, True and "1" name the same class."""
    if isinstance(label, Enum):
        return _name(label.value) if isinstance(label.value, int | str) else label.name
    if isinstance(label, bytes):
        return label.decode(errors="surrogateescape")
    return label if isinstance(label, str) else str(int(label))


def _values(labels: Any) -> list[Any]:
    """Return one Python value for each row, from a column or from one-hot rows."""
    if hasattr(labels, "detach"):  # NumPy reads no torch tensor that is on a GPU, has a gradient or is bfloat16
        labels = labels.detach().cpu()
        labels = labels.double() if labels.is_floating_point() else labels
    elif hasattr(labels, "toarray"):
        labels = labels.toarray()
    if hasattr(labels, "__array__"):
        array = np.asanyarray(labels)
    else:  # as objects, or NumPy would turn a NaN among strings into "nan"
        array = np.array([each.tolist() if hasattr(each, "tolist") else each for each in labels], dtype=object)
    if array.size == len(array):
        return [each.item() if isinstance(each, np.generic) else each for each in np.ravel(array).tolist()]
    if array.ndim == 2 and (array.dtype != object or all(map(_is_label, array.flat))):
        ones = array == 1
        if (ones.sum(axis=1) == 1).all() and (ones | (array == 0)).all():
            return list(ones.argmax(axis=1).tolist())
    raise ValueError(
        f"partition(): labels has the shape {array.shape}, expected one label for each row, or one-hot rows; pass the "
        "column by which to split"
    )


def _is_label(value: Any) -> bool:
    if type(value) in (int, str):  # most are, and the checks of abstract classes are slow
        return True
    return isinstance(value, str | bytes | Integral | Enum) or (isinstance(value, Real) and math.isfinite(value))


def _continuous(distinct: set[Any], rows: int) -> bool:
    return any(value % 1 for value in distinct) or len(distinct) > max(_MANY_CLASSES, rows / _FEW_ROWS_PER_CLASS)


# ------------------------------------------------------------------------------------------------------ options


def _check_options(method: str, options: Mapping[str, Any]) -> None:
    if not isinstance(method, str) or method not in _OPTIONS:
        raise ValueError(f"partition(): method is {method!r:.60}, expected one of {', '.join(_OPTIONS)}")
    for name, value in options.items():
        if value is not None and name not in _OPTIONS[method]:
            methods = " or ".join(f'"{each}"' for each, names in _OPTIONS.items() if name in names)
            raise ValueError(f'partition(): the method "{method}" has no {name}; use the method {methods}')
    if method == "label" and options["classes"] is None:
        raise ValueError('partition(): the method "label" needs the number of classes at each site, such as classes=2')


def _alpha(value: Any) -> float:
    if isinstance(value, bool) or not isinstance(value, Real) or not 0 < float(value) < math.inf:
        raise ValueError(f"partition(): alpha is {value!r}, expected a finite number above 0")
    return max(float(value), 1e-100)  # its reciprocal must be finite


def _whole(name: str, value: Any, least: int) -> int:
    if isinstance(value, bool) or not isinstance(value, Integral) or int(value) < least:
        raise ValueError(f"partition(): {name} is {value!r}, expected a whole number of at least {least}")
    return int(value)
