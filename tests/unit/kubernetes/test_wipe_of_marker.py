"""The wipe deletes the file next to the data directory with which a start script would delete the new member's data."""

import pytest

from tests.support.etcd.volumes import MEMBER, private_volume
from tests.support.scripted.script import TARGET

pytestmark = pytest.mark.needs("mounts")


@pytest.mark.parametrize(("marker", "kept"), [("left.log", []), ("", ["left.log"])])
def test_only_the_planned_file_outside_the_data_directory_is_deleted(tmp_path, marker, kept):
    target = TARGET.model_copy(update={"data_path": "data", "removal_marker": marker})
    with private_volume(tmp_path, "host") as volume:
        volume.mount("size=1m")
        volume.prepare(f"touch left.log other; mkdir data; cd data; {MEMBER}")
        for attempt in ("first", "again"):
            assert volume.wipe(target, attempt).exit_code == 0
        assert volume.files() == ["data", *kept, "other"]
