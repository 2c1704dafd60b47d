# /// script
# requires-python = ">=3.9,<3.14"
# dependencies = ["openmined-psi==2.0.6"]
# ///
"""OpenMined's library in a process of its own, because it has no build for Python 3.14. uv provides an older Python.

`started` is the interface. Messages of the library pass in and out as bytes.
"""

import contextlib
import pickle
import subprocess
import sys
import time


@contextlib.contextmanager
def started():
    """Yield a function that calls a method of `Library` by its name."""
    command = [sys.executable, "-m", "uv", "run", "--quiet", "--python", ">=3.9,<3.14", "--script", __file__]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def call(method, *arguments):
            pickle.dump((method, arguments), process.stdin)
            process.stdin.flush()
            return pickle.load(process.stdout)

        yield call


class Library:
    """The steps of both parties, each with a new key."""

    def __init__(self):
        import private_set_intersection.python as psi

        self.psi = psi
        self.server = psi.server.CreateWithNewKey(reveal_intersection=True)
        self.client = psi.client.CreateWithNewKey(reveal_intersection=True)

    def create_setup(self, ids):
        # RAW has no false positives, unlike the library's default. It ignores the first two arguments.
        return self.server.CreateSetupMessage(0.0, 0, ids, self.psi.DataStructure.RAW).SerializeToString()

    def create_request(self, ids):
        return self.client.CreateRequest(ids).SerializeToString()

    def respond(self, request):
        return self.server.ProcessRequest(self.psi.Request.FromString(request)).SerializeToString()

    def intersect(self, setups, responses):
        """Return the positions of the shared IDs among those of all requests."""
        encrypted = []
        for setup in setups:
            encrypted.extend(self.psi.ServerSetup.FromString(setup).raw.encrypted_elements)
        whole = self.psi.ServerSetup(raw={"encrypted_elements": sorted(encrypted)})  # the library relies on the order
        response = self.psi.Response.FromString(b"".join(responses))
        return list(self.client.GetIntersection(whole, response))

    def time_intersection(self, client_ids, server_ids):
        """Return the CPU seconds of an intersection without batches or a network."""
        start = time.process_time()
        self.intersect([self.create_setup(server_ids)], [self.respond(self.create_request(client_ids))])
        return time.process_time() - start


if __name__ == "__main__":
    library = Library()
    while sys.stdin.buffer.peek():
        method, arguments = pickle.load(sys.stdin.buffer)
        pickle.dump(getattr(library, method)(*arguments), sys.stdout.buffer)
        sys.stdout.buffer.flush()
