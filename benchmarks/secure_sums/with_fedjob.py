"""The arithmetic of fedjob's secure aggregation. Usage: with_fedjob.py SITES VALUES [dithered]"""

from __future__ import annotations

import os
import sys

import numpy as np
from turns import Tensors, serve

from fedjob.privacy.secure_aggregation import dither, fixed_point, masks
from fedjob.tensors.tree import Tree, blocks, from_reader, in_memory, to_encoder
from fedjob.transport.objects.chunks import CHUNK_BYTES

SITES = int(sys.argv[1])
SHARES = [1 / SITES] * SITES
SEEDS = {(a, b): os.urandom(32) for a in range(SITES) for b in range(a, SITES)}  # (a, a): of a self mask
DITHERED = sys.argv[3:] == ["dithered"]  # as with unequal weights
MODEL = np.random.default_rng(SITES).standard_normal(int(sys.argv[2]), np.float32) * 0.02
Upload = tuple[list[fixed_point.Scale], Tree]


def mask(updates: list[Tensors]) -> list[Upload]:
    trees, base = [_tree(update) for update in updates], _tree(np.array_split(MODEL, len(updates[0])))
    exponents = [{spec.name: _exponent(tree, spec.name) for spec in tree.layout.specs} for tree in trees]
    scales = [
        fixed_point.Scale(s.name, s.count, 32, fixed_point.common_exponent([e[s.name] for e in exponents], SHARES))
        for s in base.layout.specs
    ]
    uploads = []
    for site, tree in enumerate(trees):
        added, subtracted = [SEEDS[site, b] for b in range(site, SITES)], [SEEDS[a, site] for a in range(site)]
        numbers = dither.dithered(tree, base, exponents[site], os.urandom(32)) if DITHERED else tree
        integers = fixed_point.quantized(numbers, scales, SHARES[site])
        uploads.append((scales, _uploaded(masks.masked(integers, added, subtracted))))
    return uploads


def unmask(uploads: list[Upload]) -> Tensors:
    scales = uploads[0][0]
    total = masks.opened([tree for _, tree in uploads], [SEEDS[site, site] for site in range(SITES)])
    read = fixed_point.dequantized(_uploaded(total), scales)  # the server, too, keeps the sum
    return [read(scale.name, 0, scale.size) for scale in scales]


def _tree(tensors: Tensors) -> Tree:
    return in_memory({f"layer{at:02}": tensor for at, tensor in enumerate(tensors)})


def _exponent(update: Tree, name: str) -> int:
    spec = update.layout.by_name[name]
    return fixed_point.exponent_of(max(fixed_point.magnitude_of(update.read(spec, *block)) for block in blocks(spec)))


def _uploaded(tree: Tree) -> Tree:
    """Compute a tree chunk by chunk, as an upload does, into memory."""
    encoder, size = to_encoder(tree), tree.layout.size
    data = np.empty(size, np.uint8).data
    for start in range(0, size, CHUNK_BYTES):
        data[start : start + CHUNK_BYTES] = encoder.read(start, min(start + CHUNK_BYTES, size))
    return from_reader(lambda start, count: data[start : start + count])


serve(mask, unmask, lambda upload: upload[1].layout.size)
