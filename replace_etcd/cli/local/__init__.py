"""Local mode: a Temporal server and a worker that last as long as one command.

- `state` is the directory of one cluster: Temporal's database, the audit, the snapshots, and the locks.
- `server` starts or joins the Temporal server; `server_host` is the process that isolates and stops that server.
- `session` runs the worker of `worker.py` inside the command's own process, so that both always end together.
- `context` compares the kubeconfig's cluster with a shared worker's, for the plugin outside local mode.
"""


class LocalError(Exception):
    """Local mode cannot be used; the message says why and what to do."""
