"""A local run is suspended when its command ends, and only a command that is meant to continues it."""

import os
import signal
import sys
import time

import pytest

from lab.options import LabOptions
from replace_etcd.cli.exits import Exit
from replace_etcd.kubernetes.cluster import CONFIG_MAP
from tests.support.backends.lab import lab_backend, proxied_lab_backend
from tests.support.clients.local_mode import hold, person
from tests.support.product import FAILED, NAMESPACE, SETTINGS, SURVIVORS, as_before, nothing_lost
from tests.support.remedies.commands import carries_out
from tests.support.replacements.afterwards import BLOCKING
from tests.support.suite.ledger import LEDGER
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]

BEFORE, AFTER = "kube-etcd-1/eviction", "member add"
LIMIT = 45
WITH_SHORT_LIMIT = """
from datetime import timedelta
import worker
from replace_etcd.cli.app import kubectl_main
(step,) = [getattr(kind, "{step}") for kind in worker.STEPS if hasattr(kind, "{step}")]
object.__setattr__(step.step_options, "schedule_to_close_timeout", timedelta(seconds={seconds}))
object.__setattr__(step.step_options, "retry_for", None)
kubectl_main()
"""


async def begun(ann, etcd, at, **how):
    """Start a replacement, and hold it at a request."""
    held = etcd.hold(at)
    start = await ann.begins("start", "-n", etcd.namespace, "--yes", **how)
    await start.reaches(held.arrived)
    return start, held


async def killed(ann, etcd, at):
    start, held = await begun(ann, etcd, at)
    await ann.kills(start)
    held.lose()


@pytest.mark.tier("ci")
async def test_after_a_kill_past_the_removal_only_start_continues_and_no_write_is_lost(tmp_path):
    """On a lab: real etcd with a writer, and the real control plane where it is installed."""
    async with (
        proxied_lab_backend(LabOptions(), tmp_path) as backend,
        person(tmp_path, backend.worker_kubeconfig) as ann,
    ):
        lab = backend.lab
        (old,) = [member.id for member in await lab.members() if member.name == FAILED]
        await lab.start_traffic()
        await lab.destroy(FAILED, "corrupt-wal")
        addition = hold(backend.proxy.rules.setdefault(NAMESPACE, []), AFTER)
        start = await ann.begins("start", "-n", NAMESPACE, "--yes")
        await start.reaches(addition.arrived)
        await ann.kills(start)
        addition.lose()

        status = await ann.runs("status", "-n", NAMESPACE)
        assert "is removed, which cannot be rolled back" in status.text
        assert f"continue it with:\n  kubectl replace-etcd start -n {NAMESPACE}\n" in status.text
        await ann.runs("plan", "-n", NAMESPACE, code=None)
        other = await ann.runs("start", "-n", NAMESPACE, "--new-volume", code=Exit.REFUSED)
        assert "other options: new_volume" in other.text
        assert sorted(member.name for member in await lab.members()) == [*SURVIVORS]

        again = await ann.runs("start", "-n", NAMESPACE)
        assert f"continuing replace-etcd.{NAMESPACE}" in again.text
        assert await backend.cluster.get(CONFIG_MAP, SETTINGS.record, NAMESPACE) is None
        await lab.stop_traffic()
        report = await lab.report()
    nothing_lost(report)
    as_before(report)
    assert report.judgement.unread_members == []
    assert [(member.healthy, member.learner) for member in report.members] == [(True, False)] * 3
    assert old not in {member.id for member in report.members}


@pytest.mark.tier("all")
async def test_status_of_a_suspended_hold_has_the_state_the_cause_and_the_answers(ann, etcd):
    etcd.forbid(r"member(&command=|\+)add")
    usual = ann.program
    ann.program = [sys.executable, "-c", WITH_SHORT_LIMIT.format(step="add_member", seconds=5)]
    await ann.runs("start", "-n", etcd.namespace, "--yes", code=Exit.INCOMPLETE)
    ann.program = usual
    text = (await ann.runs("status", "-n", etcd.namespace)).text
    told = ("voters are healthy", "adding the new member failed", f"resolve retry {etcd.namespace}")
    assert sorted(told, key=text.index) == list(told)
    etcd.allow_all()
    await ann.runs("resolve", "retry", "-n", etcd.namespace)
    await etcd.is_replaced()


@pytest.mark.tier("all")
async def test_abort_rolls_a_suspended_run_back(ann, etcd):
    await killed(ann, etcd, BEFORE)
    await ann.runs("abort", "-n", etcd.namespace, code=Exit.CANCELLED)
    await etcd.is_untouched()


@pytest.mark.tier("all")
async def test_ctrl_c_offers_a_rollback_before_the_removal(ann, etcd):
    start, held = await begun(ann, etcd, BEFORE, terminal=True)
    start.types("\x03")
    await start.shows("the failed member is not removed yet")
    held.lose()
    await start.answers("Type one of rollback, continue, later:", "rollback")
    await start.ends(Exit.CANCELLED)
    await etcd.is_untouched()


@pytest.mark.tier("all")
async def test_blocked_drain_is_rolled_back_after_its_time_limit_and_after_abort(tmp_path):
    async with lab_backend(LabOptions()) as backend, person(tmp_path, backend.lab.kubeconfig) as ann:
        await backend.kube.create("poddisruptionbudgets", BLOCKING, BLOCKING["metadata"]["namespace"])
        await backend.lab.destroy(FAILED, "corrupt-wal")
        start = ("start", "-n", NAMESPACE, "--yes")

        usual = ann.program
        ann.program = [sys.executable, "-c", WITH_SHORT_LIMIT.format(step="drain_node", seconds=8)]
        await ann.runs(*start, code=Exit.ROLLED_BACK)
        ann.program = usual

        interrupted = await ann.begins(*start)
        await interrupted.shows("blocked")
        interrupted.process.send_signal(signal.SIGINT)
        await interrupted.ends(128 + signal.SIGINT)
        await ann.runs("abort", "-n", NAMESPACE, code=Exit.CANCELLED)
        as_before(await backend.lab.report())


@pytest.mark.tier("all")
async def test_ctrl_c_offers_no_rollback_after_the_removal(ann, etcd):
    start, held = await begun(ann, etcd, AFTER, terminal=True)
    start.types("\x03")
    await start.shows("the failed member is removed, which cannot be rolled back")
    held.lose()
    await start.shows("Type one of continue, later:")
    start.types("\x03")
    await start.ends(128 + signal.SIGINT)
    assert "abort" not in start.text
    await ann.runs("start", "-n", etcd.namespace)
    await etcd.is_replaced()


@pytest.mark.tier("all")
@carries_out("replacement.preflight.resume.check_record")
async def test_a_second_person_is_told_who_holds_the_record(ann, etcd, backend, tmp_path):
    await killed(ann, etcd, AFTER)
    async with person(tmp_path, backend.worker_kubeconfig, "bob") as bob:
        bob.environment |= {name: os.environ[name] for name in ("PYTHONPATH", LEDGER)}  # for `carries_out`
        start = await bob.runs("start", "-n", etcd.namespace, "--yes", code=Exit.REFUSED)
        assert "ann@" in start.text
        take_over = ["take-over", etcd.namespace, "--reason", "WHY"]
        assert f"kubectl replace-etcd {' '.join(take_over)}\n" in start.text
        await bob.runs(*take_over)
        await bob.runs("start", "-n", etcd.namespace, "--yes")
    await etcd.is_replaced()


@pytest.mark.tier("all")
@pytest.mark.parametrize(("at", "step"), [(BEFORE, "evict_failed_pod"), (AFTER, "add_member")])
async def test_a_run_continues_after_the_time_limit_of_its_step(ann, etcd, at, step):
    """As after a night with a closed laptop. The first command gives the step a limit that a test can await."""
    usual, ann.program = (
        ann.program,
        [sys.executable, "-c", WITH_SHORT_LIMIT.format(step=step, seconds=LIMIT)],
    )
    await killed(ann, etcd, at)
    ann.program, end = usual, time.time() + LIMIT

    async def has_passed():
        return time.time() > end

    await until(has_passed, 2 * LIMIT)
    again = await ann.runs("start", "-n", etcd.namespace, "--yes")
    assert "time limit passed while the run was suspended" in again.text
    await etcd.is_replaced()
