"""Reads the runs of a release's stored audit, and a run's line of the CSV."""

import csv
import io
import lzma
from contextlib import closing

from replace_etcd.audit.spreadsheet import write_csv
from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.views import Filters


def row_of(details):
    text = io.StringIO()
    write_csv(text, [details])
    (row,) = csv.DictReader(io.StringIO(text.getvalue(), newline=""))
    return row


def stored(file, folder, **options):
    (folder / "audit.db").write_bytes(lzma.decompress(file.read_bytes()))
    with closing(AuditStore.open(f"sqlite:///{folder / 'audit.db'}")) as store:
        return list(store.each_in_detail(Filters(plans=True), **options))
