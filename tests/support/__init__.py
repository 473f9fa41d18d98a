"""The three test harnesses, and the helpers that several test folders share, grouped by subject.

Use the cheapest harness that can show the behaviour:

- `scripted_worker.ScriptedWorker` runs the real workflows on a Temporal test server. A script supplies the result of
  each activity, and there is no cluster. Use it for the order of steps, retries, rollbacks, holds and approvals.
- `activity_harness.ActivityHarness` calls single activities, or the preflight, against a Kubernetes API server. There
  is no Temporal. Use it for what an activity reads and changes, for fencing, and for the checks of the preflight.
- `product.ProductHarness` runs the whole product: a Temporal server, worker processes and an admin cluster. Use it
  for a replacement from start to end, with or without faults.

The admin cluster of a `ProductHarness` is a backend (`backends`): a lab with real etcd, a lab with real kubelets, or a
model of etcd. `faults` has the fault injection and the judge, and `lab` has the clients for tests of the lab itself.
"""
