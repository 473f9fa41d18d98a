"""The addresses of a lab without namespaces: each lab claims a block of the loopback's addresses.

Linux answers on all of 127.0.0.0/8 without any set-up, so the pods of several labs can use the same ports.
"""

import errno
import itertools
import secrets
import socket
from ipaddress import IPv4Network

BLOCKS = tuple(IPv4Network("127.128.0.0/10").subnets(new_prefix=20))
UNCLAIMED_ADDRESS = "127.127.0.1"
FIRST_NODE, FIRST_POD = 1, 100


class LoopbackAddresses:
    """Gives addresses to the nodes and the pods of one lab."""

    def __init__(self, nodes: int) -> None:
        self._claim = socket.socket(socket.AF_UNIX)
        self._block = self._claim_block()
        self._numbers = itertools.count(FIRST_POD)
        self.of_nodes = [str(self._block[FIRST_NODE + number]) for number in range(nodes)]

    def _claim_block(self) -> IPv4Network:
        """The claim is a socket with an abstract name, which the kernel releases however the lab ends."""
        while True:
            block = secrets.choice(BLOCKS)
            try:
                self._claim.bind(f"\0replace-etcd lab {block}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                return block

    def close(self) -> None:
        """Release the block."""
        self._claim.close()

    def unused(self) -> str:
        """Return an address that no pod had before."""
        return str(self._block[next(self._numbers)])
