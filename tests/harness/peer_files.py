"""Direct downloads between sites, without their workflow and under a fixed key."""

from fedjob.client.peers import peer_link
from fedjob.client.peers.keyring import Pair
from fedjob.client.peers.sealed_files import Outgoing
from fedjob.trust.security import cards

_SENDER, _RECEIVER = (cards.unsigned(site, "job", site.encode() * 32) for site in "ab")
RECEIVING = Pair(bytes(32), _RECEIVER, _SENDER)


def serving(files):
    """Return the `Find` of held files."""
    pair = Pair(bytes(32), _SENDER, _RECEIVER)
    return lambda digest, _, challenge: (file := files.find(digest)) and Outgoing(file, pair, challenge)


def downloaded(link, address, held):
    """Return the chunks of a file."""
    return list(peer_link.download(link, address, held, RECEIVING))
