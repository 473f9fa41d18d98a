"""`python -m tests.nodes.on_call`."""

import sys

from tests.nodes.on_call.run import main

if __name__ == "__main__":
    sys.exit(main())
