"""The steps of a replacement, one module for each thing acted on.

Every change is made by observing, acting if needed, and observing again. It is fenced (replace_etcd/record/fence.py),
so that a late attempt changes nothing.
"""

import replace_etcd  # noqa: F401 - makes the names of earlier releases importable
