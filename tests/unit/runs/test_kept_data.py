"""Kept data is one line of a result."""

from datetime import UTC, datetime

from replace_etcd.models.kept_data import KeptDirectory, kept_line


def test_the_line_claims_only_what_was_measured():
    unknown = KeptDirectory(pod="etcd-1", path="a")
    known = [
        KeptDirectory(pod="etcd-0", path="b", size_bytes=2**29, kept_at=datetime(2026, 3, day, tzinfo=UTC))
        for day in (9, 1)
    ]
    assert kept_line([unknown]) == "kept data on the volume of etcd-1: size not known"
    assert kept_line([unknown, *known]) == (
        "kept data on the volumes of etcd-0 and etcd-1: at least 1.0 GiB, set aside from 2026-03-01 to 2026-03-09"
    )
