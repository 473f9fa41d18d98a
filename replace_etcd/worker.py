"""Gives a checkout's `worker.py` the name that it has in the wheel, where `scripts/hatch_build.py` puts it here."""

import sys
from pathlib import Path

from replace_etcd.runtime.process import run_and_exit

sys.path.insert(0, str(Path(__file__).parents[1]))  # before another project's modules of the same names

from worker import main, run, toolbox_of, working

__all__ = ["main", "run", "toolbox_of", "working"]

if __name__ == "__main__":
    run_and_exit(main)
