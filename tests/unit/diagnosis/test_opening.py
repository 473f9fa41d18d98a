"""A member that is still opening its data gets no slow query, and no wait that could decide nothing."""

import pytest

from replace_etcd.diagnosis.observation.observe import WaitLimits, observe, read_objects
from replace_etcd.diagnosis.observation.opening import is_opening_its_data
from replace_etcd.diagnosis.observation.value import MemberEvidence
from replace_etcd.replacement.preflight.members import LIMITS, what_to_await
from tests.support.etcd.etcd_checks import deploy
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd
from tests.unit.diagnosis.examples import DAMAGED, OPENING, SERVED, line
from tests.unit.diagnosis.installed import Installed, in_loop, restarted, serves
from tests.unit.diagnosis.real_logs import LOGS, RELEASES

WITH_DATA = line("info", "server has been already initialized")
SILENT = NAMES[1]


class WithLog(ScriptedEtcd):
    def __init__(self, log):
        super().__init__()
        self._log = log

    async def read_log(self, namespace, pod, container, **_):
        return self._log if pod == SILENT else SERVED


async def is_opening(log):
    return await is_opening_its_data(WithLog(log), "tenant", MemberEvidence(SILENT, "etcd", None))


async def phases_of(log):
    """Return the answers while the log grows line by line, without repetitions."""
    lines = log.splitlines(keepends=True)
    answers = [await is_opening("".join(lines[:end])) for end in range(len(lines) + 1)]
    return [answer for index, answer in enumerate(answers) if index == 0 or answer != answers[index - 1]]


@pytest.mark.parametrize("release", RELEASES)
async def test_real_member_opens_its_data_once_and_only_if_it_has_data(release):
    assert await phases_of(LOGS[release]["healthy, restarted"]["log"]) == [False, True, False]
    assert await phases_of(LOGS[release]["healthy"]["log"]) == [False]


async def test_member_that_applies_a_snapshot_after_its_log_was_rotated_is_not_opening_its_data():
    assert not await is_opening(line("info", "db file is flocked by another process, or taking too long"))


@pytest.mark.parametrize(
    ("log", "is_asked_again"), [(WITH_DATA + OPENING, False), (WITH_DATA + SERVED, True), ("", True)]
)
async def test_only_a_member_that_could_answer_gets_the_slow_query(log, is_asked_again):
    etcd = WithLog(log)
    objects = await read_objects(etcd.tools(), deploy(etcd))
    observed = await observe(etcd.tools(), objects, WaitLimits(answer=1.0, slow_answer=5.0))
    assert (f"{SILENT} member list" in etcd.asked) == is_asked_again
    assert [*observed.statuses] == [NAMES[0], NAMES[2]]


@pytest.mark.parametrize(
    ("log", "size", "seconds_running", "is_awaited"),
    [
        (WITH_DATA + OPENING, 2**30, 10, True),
        (WITH_DATA + OPENING, 4 * 2**30, 10, False),
        (WITH_DATA + OPENING, 4 * 2**30, 70, True),
        (WITH_DATA + line("info", "starting etcd server"), 4 * 2**30, 10, True),
    ],
    ids=["opens in time", "cannot open in time", "has almost opened", "is past the damage"],
)
def test_preflight_waits_for_the_present_run_of_a_crash_loop_if_the_wait_can_decide(
    log, size, seconds_running, is_awaited
):
    crashing = restarted(in_loop(WITH_DATA + DAMAGED), seconds_running, log)
    observed = Installed().observation(serves(db_size=size), crashing, serves(db_size=size))
    assert what_to_await(observed, LIMITS, is_resumed=False)[0] == (LIMITS.start if is_awaited else 0)
