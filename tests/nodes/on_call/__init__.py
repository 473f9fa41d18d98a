"""An explorer that is on call: does a person who types only what the product prints end with a healthy etcd?

A seed draws an installation and its incidents. The person knows neither; the judge knows both, and looks at the end.
`make on-call SEEDS=60` runs several seeds at a time, `SEED=7` replays one, and `ARGS="--product CHECKOUT"` measures
another checkout.

In each round, the person runs `diagnose`, and pastes the commands after `Next:` and those of a refused or held run. The
person skips commands that need an editor or have a placeholder, and then waits until etcd is healthy, or until no pod
has made progress for 40 s. The person gives up before pasting the same commands a third time. Advice to wait is no
round, and neither is the diagnosis of a healthy etcd. The person knows whose data is right, whether the machine is off,
and whether the node is gone for good; and pauses a healer only once a run has held or failed because of that healer.

The judge gives the first verdict that applies at the end:

- harmed: an acknowledged key is gone, the writer has lost the quorum although no plan said so, an etcd that accepted
  writes no longer does, or another etcd was changed.
- not cured: a wanted pod is not a Ready voter of the one cluster, or accepts no write with the Secret's password.
- wrong cause: no output has named the true cause, or a diagnosis has falsely blamed the network, damage, memory or a
  dead node.
- too much: a member with sound data got a new data directory or member ID, although a smaller repair would have cured
  etcd; or a probe, a hook, a variable or the update strategy was taken away and not put back.
- fragile: etcd does not come back after a restart of all pods, and no output has warned of that.
- cured: none of these.

The judge accepts a restore after damage to a majority, and if there are two clusters; also after a rename or a lost
password, if the plan names that cause. After a scale-down, it accepts the old size and the new size. It knows from the
incident whether a hook makes each member join anew. With `disasterRecovery`, it accepts "the data is gone" for damage,
because the start script deletes the damaged files before etcd reads them.
"""
