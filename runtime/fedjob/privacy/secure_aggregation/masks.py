"""Masks over tensors of integers, modulo 2³² or 2⁶⁴.  PURE

A mask is the AES-256-CTR stream of a seed, addressed by tensor and offset: any block can be computed alone, and again
with the same bytes.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree, Tree

_AES_BYTES = 16


def masked(integers: Tree, added: Sequence[bytes], subtracted: Sequence[bytes]) -> Tree:
    """Return the tensors plus the masks of some seeds, minus those of others. Each seed has 32 bytes."""
    numbers = {name: number for number, name in enumerate(sorted(integers.layout.by_name))}

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        total = integers.read(spec, start, stop).copy()
        first, skipped = divmod(start * total.itemsize, _AES_BYTES)
        counter = modes.CTR(numbers[spec.name].to_bytes(8) + first.to_bytes(8))
        zeros = bytes(skipped + total.nbytes)
        stream = np.empty(len(zeros) + _AES_BYTES, np.uint8)
        mask = stream[skipped : len(zeros)].view(total.dtype)
        for seeds, apply in ((added, np.add), (subtracted, np.subtract)):
            for seed in seeds:
                Cipher(algorithms.AES256(seed), counter).encryptor().update_into(zeros, stream.data)
                apply(total, mask, out=total)
        return total

    return LazyTree(integers.layout, read)


def opened(uploads: Sequence[Tree], self_seeds: Sequence[bytes]) -> Tree:
    """Return the exact sum of all masked tensors of a roster: the pair masks cancel, the self masks are removed."""

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        blocks = (upload.read(upload.layout.by_name[spec.name], start, stop) for upload in uploads)
        total = next(blocks).copy()
        for block in blocks:
            total += block
        return total

    return masked(LazyTree(uploads[0].layout, read), (), self_seeds)
