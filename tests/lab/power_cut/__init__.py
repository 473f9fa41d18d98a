"""The power-cut explorer: `python -m tests.lab.power_cut --seeds 200`, or `--seed 7` to repeat one seed.

`life` gives a real `cluster` a past and cuts its power. `fates` draws what `people` and disks do to the members'
directories. In a `trial`, `recovery` or `replacement` runs the product on those directories. `judge` compares the
result with the `truth` and with the `evidence` that the files still have; these three read the files with `formats`,
and use no code of the product. `test_cases` has scripted lives.
"""
