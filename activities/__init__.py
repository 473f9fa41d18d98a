"""The Temporal activities that are the steps of a replacement, one module for each thing acted on.

Every step that changes the cluster observes, acts if needed, and observes again, so it is safe to retry. Its changes
are also fenced (replace_etcd/record/fence.py), so that a stale attempt changes nothing.
"""

import replace_etcd  # noqa: F401 - makes the names of earlier releases importable
