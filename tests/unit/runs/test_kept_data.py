"""Kept data is one line of a result and nothing to do, also in the results that release 0.5.0 has stored."""

from datetime import UTC, datetime

from replace_etcd.models.commands import ours
from replace_etcd.models.failure import Failure
from replace_etcd.models.kept_data import KeptDirectory, kept_line
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.shown_values import account_of
from replace_etcd.models.situation import Situation
from replace_etcd.runs.situations import RESTART_CLIENTS, with_kept, with_left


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


def test_a_stored_result_does_not_advise_the_restore():
    history = (
        ".replace-etcd-old-b1-history on data-etcd-1 may have writes that the cluster never had, so it stays"
    )
    former = "the former data is kept in .replace-etcd-recovery-POD/token/old on each volume"
    restore = Remedy.of(
        "to restore that data in place of the present data, or with --dry-run to compare the two",
        ours("recover", user_cluster="a", source="etcd-1/.replace-etcd-old-b1-history"),
    )
    left = [Failure(cause=history, remedies=[restore]), former, "a cordon"]
    stored = with_left(Situation.of("", RESTART_CLIENTS), left)
    account = account_of(stored)
    assert account.stays == [f"kept data: {history}", f"kept data: {former}", "left in place: a cordon"]
    assert [account.remedy] == with_kept(stored, []).remedy == [RESTART_CLIENTS]
