"""The doors through which stored data is read. Behind them, the product knows only the present shape of each model.

Only this package names releases. It upgrades data while reading it, and never writes: audit rows are hashed, and
Temporal's histories cannot be changed.

`shapes.py` lists the upgrade of each model, and finds the models in a document. Only `addition_edits.py` has I/O: it
undoes edits that are left in a cluster, and only an activity imports it.
"""

from replace_etcd.stored.events import upgraded_event
from replace_etcd.stored.records import record_from
from replace_etcd.stored.shapes import read

__all__ = ["read", "record_from", "upgraded_event"]
