"""Splits of one dataset between the sites of an experiment: IID, or with skewed labels or quantities.

Every site computes the split by itself, so all must draw the same numbers. NumPy keeps the streams of `RandomState`
fixed between its versions, but not those of `Generator`.

The skews follow Li et al., "Federated Learning on Non-IID Data Silos: An Experimental Study", ICDE 2022.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterable, Mapping
from enum import Enum
from numbers import Integral, Real
from typing import Any

import numpy as np
from numpy.typing import NDArray

Rows = NDArray[np.int64]

_OPTIONS = {"iid": (), "dirichlet": ("alpha", "bins"), "label": ("classes", "bins"), "quantity": ("alpha",)}
_ALPHA = 0.5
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
        parts = np.array_split(rows, sites)
    elif method == "quantity":
        parts = _grouped(rows, _dirichlet_owners(rng, count, sites, alpha), sites)
    else:
        classes = _classes(labels, method, options["bins"])[rows]
        sizes = np.bincount(classes).tolist()
        if method == "dirichlet":
            dealt = [_dirichlet_owners(rng, size, sites, alpha) for size in sizes]
        else:
            dealt = _label_owners(rng, sizes, sites, _whole("classes", options["classes"], 1))
        owners = np.empty(count, np.int64)
        owners[np.argsort(classes, kind="stable")] = np.concatenate(dealt)
        parts = _grouped(rows, owners, sites)
    return [rng.permutation(part) for part in _filled(parts, min_rows)]


# ------------------------------------------------------------------------------------------------------ dealing


def _dirichlet_owners(rng: np.random.RandomState, size: int, sites: int, alpha: float) -> Rows:
    """Return the site of each of `size` rows, with shares from a symmetric Dirichlet distribution."""
    # Gamma(alpha) as Gamma(alpha + 1) × U^(1 / alpha), in logarithms: for a small alpha, all draws would round to 0.
    logs = np.log(rng.standard_gamma(alpha + 1, sites)) + np.log1p(-rng.random_sample(sites)) / alpha
    ends = np.cumsum(np.exp(logs - logs.max()))
    # A random offset, so that rounding favours no site: it would give all small classes to the same few.
    places = (np.arange(size) + rng.random_sample()) / size * ends[-1]
    return np.asarray(np.searchsorted(ends, places), np.int64)


def _label_owners(rng: np.random.RandomState, sizes: list[int], sites: int, classes: int) -> list[Rows]:
    """Return the site of each row of each class. A site gets `classes` classes, or fewer if they lack the rows."""
    fewest = math.ceil(len(sizes) / sites)
    if not fewest <= classes <= len(sizes):
        raise ValueError(
            f"partition(): classes is {classes}, expected {fewest} to {len(sizes)}, so that {sites} sites cover the "
            f"{len(sizes)} classes of the labels"
        )
    dealt: dict[int, Rows] = {}
    held, places = np.zeros(sites, np.int64), sites * classes
    for done, each in enumerate(sorted(range(len(sizes)), key=sizes.__getitem__)):  # a small class has few holders
        count = min(sizes[each], sites, places // (len(sizes) - done))
        holders = np.lexsort((rng.permutation(sites), held))[:count]
        held[holders] += 1
        places -= count
        dealt[each] = np.resize(holders, sizes[each]).astype(np.int64)
    return [dealt[each] for each in range(len(sizes))]


def _grouped(rows: Rows, owners: Rows, sites: int) -> list[Rows]:
    return np.split(rows[np.argsort(owners, kind="stable")], np.cumsum(np.bincount(owners, minlength=sites))[:-1])


def _filled(parts: list[Rows], min_rows: int) -> list[Rows]:
    """Move rows from the largest parts to those with fewer than `min_rows`. Drawing again might never end."""
    for site in range(len(parts)):
        while (lacking := min_rows - len(parts[site])) > 0:
            largest = max(range(len(parts)), key=lambda each: len(parts[each]))
            moved, parts[largest] = np.split(parts[largest], [min(lacking, len(parts[largest]) - min_rows)])
            parts[site] = np.concatenate([parts[site], moved])
    return parts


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


def _classes(labels: Any, method: str, bins: int | None) -> Rows:
    """Return each row's class, numbered by first appearance: the split does not depend on how labels are encoded."""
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
        ranks = np.searchsorted(np.sort(values), values)  # equal values share a bin
        values = (ranks * min(_whole("bins", bins, 2), len(values)) // len(values)).tolist()
    elif numeric and _continuous(distinct, len(values)):
        raise ValueError(
            f"partition(): the labels look continuous, with {len(distinct)} values in {len(values)} rows; pass "
            "bins=10 to use their deciles as classes, or convert them to strings if they are classes"
        )
    numbers: dict[Any, int] = {}
    return np.array([numbers.setdefault(value, len(numbers)) for value in values], np.int64)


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
