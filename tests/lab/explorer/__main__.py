"""`python -m tests.lab.explorer`."""

import sys

from tests.lab.explorer.run import main

if __name__ == "__main__":
    sys.exit(main())
