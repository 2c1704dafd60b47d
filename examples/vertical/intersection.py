"""Private set intersection (PSI) across the cut, with OpenMined's library.

The bureau is the library's server and makes the calls. The bank is the library's client and replies.
"""

import hashlib
import json
import random

import numpy as np
import psi_library

BATCH = 5000  # IDs in a call, so that the bank never waits long for the next one
MIN_SHARED = 100


def at_bureau(cut, ids, previous):
    """Return the shared IDs, in the bank's order. previous: this process's last result, or an empty list."""
    if cut.call(digest(previous)):
        return previous

    with psi_library.started() as psi:
        # Shuffled, because the bank sees which batch each shared ID is in.
        for batch in batches(random.SystemRandom().sample(ids, len(ids))):
            cut.call(pack(psi("create_setup", batch)))

        request = cut.call(None)
        while request is not None:
            request = cut.call(pack(psi("respond", request.tobytes())))

    shared = json.loads(cut.call(None).tobytes())
    if not set(shared) <= set(ids):
        raise ValueError("the bank's intersection has IDs that are not in bureau.csv")
    return shared


def at_bank(calls, ids, previous):
    """Return the shared IDs, sorted. calls: `cut.batches()`. previous: as at the bureau."""
    call = next(calls)
    # After a restart, one party has lost the result, and its file may have changed.
    if previous and call.value == digest(previous):
        call.reply(True)
        return previous

    with psi_library.started() as psi:
        setups = []
        part = call.ask(False)
        while part is not None:
            setups.append(part.tobytes())
            part = call.ask(None)

        responses = [call.ask(pack(psi("create_request", batch))).tobytes() for batch in batches(ids)]
        call.ask(None)
        shared = sorted(ids[position] for position in psi("intersect", setups, responses))

    if len(shared) < MIN_SHARED:
        raise ValueError(f'the parties share fewer than {MIN_SHARED} IDs; write "id" the same way in both files')
    call.reply(pack(json.dumps(shared).encode()))
    return shared


def batches(ids):
    return (ids[start : start + BATCH] for start in range(0, len(ids), BATCH))


def pack(message):
    return np.frombuffer(message, np.uint8)


def digest(ids):
    return hashlib.sha256(json.dumps(ids).encode()).hexdigest()
