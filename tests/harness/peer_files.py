"""Direct downloads between sites, without their workflow and without end-to-end encryption."""

from fedjob.client.peers import peer_link
from fedjob.client.peers.sealed_files import Outgoing


def serving(files):
    """Return the `Find` of held files."""
    return lambda digest, *_: (file := files.find(digest)) and Outgoing(file, None, "")


def downloaded(link, address, held):
    """Return the chunks of a file."""
    return list(peer_link.download(link, address, held, None))
