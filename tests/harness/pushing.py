"""Reports to a hub that may refuse them."""

from concurrent.futures import ThreadPoolExecutor

from fedjob.server import hub_reporter


def push(*arguments):
    """Call `hub_reporter.push` in a thread of its own.

    A write to a closed connection leaves its error in OpenSSL's queue for the thread. The next read on any open
    connection, such as the test's to the API server, would raise it as BrokenPipeError.
    """
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(hub_reporter.push, *arguments).result()
