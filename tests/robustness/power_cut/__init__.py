"""The power-cut explorer: `python -m tests.robustness.power_cut --seeds 300`, or `--seed 7` to repeat one seed.

`recording` writes to a real cluster and cuts its power, `fates` damages each member's directory, `recovery` runs the
product on those directories, and `judge` compares the result with what the spared files can give.
"""
