"""The description of a history's keys, which are text that anybody may have written."""

import pytest

from replace_etcd.etcd.histories import shown_key
from replace_etcd.etcd.running_member import KeyCounts
from tests.support.remedies.commands import command_lines


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ([b"/routes/0", b"/routes/1", b"/heartbeat"], "3 keys ('/routes/' 2, '/heartbeat' 1)"),
        ([b"/registry/pods/a/b", b"/registry/pods/c/d"], "2 keys ('/registry/pods/' 2)"),
        ([b"by-dev/meta/1", b"by-dev/meta/2", b"lock"], "3 keys ('by-dev/meta/' 2, 'lock' 1)"),
        ([], "0 keys"),
    ],
)
def test_keys_are_counted_by_their_directories(keys, expected):
    assert str(KeyCounts(keys)) == expected


@pytest.mark.parametrize(
    "key", [b"a; kubectl delete ns b; c", b"a: kubectl delete ns b; c", b"a\nkubectl get b\n"]
)
def test_key_is_never_shown_as_a_command(key):
    for text in (shown_key(key), str(KeyCounts([key]))):
        assert (text.isprintable(), command_lines(text)) == (True, [])
