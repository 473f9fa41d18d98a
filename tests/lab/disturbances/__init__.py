"""Every procedure meets every disturbance at three moments, on real etcd and the real control plane.

The fault matrices fail the steps of a run. Here every request of the run succeeds or fails as the cluster decides, and
the cluster changes. `cells` builds the table from the product's procedures, `troubles` gives each procedure a reason to
run, `disturbances` has the columns, `director` runs one cell, `judge` has the promises, and `table` runs many cells.
"""
