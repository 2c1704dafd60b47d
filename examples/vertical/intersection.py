"""Private set intersection (PSI) across the cut, with OpenMined's library.

The bureau is the library's server and makes the calls. The bank is the library's client and replies.
"""

import hashlib
import json
import random

import numpy as np
import private_set_intersection.python as psi

BATCH = 5000  # IDs in a call, so that the bank never waits long for the next one
MIN_SHARED = 100


def at_bureau(cut, ids, previous):
    """Return the shared IDs, in the bank's order. previous: this process's last result, or an empty list."""
    if cut.call(digest(previous)):
        return previous

    server = psi.server.CreateWithNewKey(reveal_intersection=True)
    # Shuffled, because the bank sees which batch each shared ID is in.
    for batch in batches(random.SystemRandom().sample(ids, len(ids))):
        # RAW has no false positives, unlike the library's default. It ignores the first two arguments.
        setup = server.CreateSetupMessage(0.0, 0, batch, psi.DataStructure.RAW)
        cut.call(pack(setup))

    request = cut.call(None)
    while request is not None:
        response = server.ProcessRequest(psi.Request.FromString(request.tobytes()))
        request = cut.call(pack(response))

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

    encrypted = []
    part = call.ask(False)
    while part is not None:
        encrypted.extend(psi.ServerSetup.FromString(part.tobytes()).raw.encrypted_elements)
        part = call.ask(None)
    setup = psi.ServerSetup(raw={"encrypted_elements": sorted(encrypted)})  # the library relies on the order

    client = psi.client.CreateWithNewKey(reveal_intersection=True)
    response = psi.Response()
    for batch in batches(ids):
        answer = call.ask(pack(client.CreateRequest(batch)))
        response.MergeFromString(answer.tobytes())
    call.ask(None)

    shared = sorted(ids[position] for position in client.GetIntersection(setup, response))
    if len(shared) < MIN_SHARED:
        raise ValueError(f'the parties share fewer than {MIN_SHARED} IDs; write "id" the same way in both files')
    call.reply(np.frombuffer(json.dumps(shared).encode(), np.uint8))
    return shared


def batches(ids):
    return (ids[start : start + BATCH] for start in range(0, len(ids), BATCH))


def pack(message):
    return np.frombuffer(message.SerializeToString(), np.uint8)


def digest(ids):
    return hashlib.sha256(json.dumps(ids).encode()).hexdigest()
