"""Stands in for a program of the product, and exits with that program's exit code.

It passes its arguments, environment and streams to `command_server.py`. Dozens of tests start it, so it imports
almost nothing.
"""

import json
import os
import signal
import socket
import sys


def main(address: str, *words: str) -> int:
    """Run the command on the server, and return its exit code."""
    with socket.socket(socket.AF_UNIX) as server:
        server.connect("\0" + address)
        socket.send_fds(server, [b"\n"], [0, 1, 2])
        server.sendall(json.dumps([words, dict(os.environ), os.getcwd()]).encode())
        server.shutdown(socket.SHUT_WR)
        with server.makefile() as answers:
            pid = int(answers.readline())
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, lambda number, _: os.kill(pid, number))
            return int(answers.readline())


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
