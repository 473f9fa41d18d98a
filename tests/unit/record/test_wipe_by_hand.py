"""The manual instructions empty a real directory with the activity's wipe script, including its guards."""

import pytest

from replace_etcd.record.by_hand.completion import Completion
from replace_etcd.record.by_hand.shell import numbered
from replace_etcd.settings import Settings
from tests.support.doubles.records import record
from tests.support.etcd.volumes import MEMBER, private_volume
from tests.support.scripted.script import TARGET

pytestmark = pytest.mark.needs("mounts")

# Only the API server is scripted: what `kubectl exec` is given runs on the volume.
NAMES = """
set -e
stop() { echo "STOP: $*" >&2; return 1; }
field() { case $3 in *uid*) echo uid ;; esac; }
kubectl() { case $3 in exec) while [ "$1" != -- ]; do shift; done; shift; "$@" ;; create) cat >/dev/null ;; esac; }
absent() { :; }
healthy() { :; }
"""


@pytest.fixture
def volume(tmp_path):
    with private_volume(tmp_path, "host") as found:
        found.mount("size=1m")
        found.prepare(MEMBER)
        yield found


def completion(histories=(), **target):
    of_run = record().model_copy(update={"first_run_id": "run", "histories_to_keep": [*histories]})
    return Completion(of_run, TARGET.model_copy(update=target), Settings())


def paste(volume, steps, before=""):
    return volume.run(["/bin/sh", "-c", f"{NAMES}\n{before}\n{numbered(steps)}"])


def test_a_full_volume_is_emptied(volume):
    volume.prepare("! cat /dev/zero >backup.db")
    assert paste(volume, completion().empty_directory()[1:2]).exit_code == 0
    assert volume.files() == []


def test_a_member_directory_that_appears_after_the_member_list_was_read_stays(volume):
    starts = "absent() { [ -z ${inode:-} ] || (cd /var/lib/etcd; mv member before; mkdir member); }"
    answer = paste(volume, completion().empty_directory()[1:2], starts)
    assert "STOP: the data directory on data-kube-etcd-1 was not emptied" in answer.stderr
    assert {"member", "before/snap/db"} <= set(volume.files())


def test_old_data_is_kept_and_deleted_at_the_end(volume):
    steps = completion(keeps_old_data=True)
    assert paste(volume, steps.empty_directory()[1:2]).exit_code == 0
    assert ".replace-etcd-old-b1/member/snap/db" in volume.files()
    for _ in range(2):
        answer = paste(volume, steps.delete_old_data())
        assert (answer.exit_code, answer.stdout, volume.files()) == (0, "", [])


@pytest.mark.parametrize("keeps_old_data", [False, True])
def test_data_that_the_run_would_set_aside_stays(volume, keeps_old_data):
    steps = completion(["b1"], keeps_old_data=keeps_old_data)
    assert paste(volume, [steps.empty_directory()[1], *steps.delete_old_data()]).exit_code == 0
    assert ".replace-etcd-old-b1-history/member/snap/db" in volume.files()
