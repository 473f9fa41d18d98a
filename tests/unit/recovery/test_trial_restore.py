"""Which failures of a trial restore count against damaged data."""

from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

import pytest

from replace_etcd.errors import CommandFailed
from replace_etcd.recovery.choice.source import Reader
from replace_etcd.recovery.volumes.volume import KILLED


async def why_not_restorable(*, saving=None, restoring=None):
    reader = Reader(None, None, AsyncExitStack())
    reader.copies["etcd-0"] = copy = AsyncMock(**{"status.db_size": 4096})
    copy.save_here.side_effect = saving
    copy.volume.restore.side_effect = restoring
    reader.copies["etcd-0"].volume.restore_tool.return_value = "etcdutl", True
    return await reader.why_not_restorable("etcd-0")


async def test_panic_of_the_restore_counts_against_the_data():
    assert not await why_not_restorable()
    assert "freepages" in await why_not_restorable(restoring=CommandFailed("etcdutl", 2, "panic: freepages"))


@pytest.mark.parametrize(
    ("phase", "exit_code", "output"),
    [
        ("saving", 1, "context deadline exceeded"),
        ("restoring", KILLED, ""),
        ("restoring", 1, "write db: no space left on device"),
    ],
)
async def test_failure_of_the_pod_is_raised(phase, exit_code, output):
    with pytest.raises(CommandFailed):
        await why_not_restorable(**{phase: CommandFailed("etcdutl", exit_code, output)})
