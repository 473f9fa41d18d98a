"""`approve`, `decline`, `resolve`, `abort`, `confirm-node-down`: each answer is accepted, or refused with a message."""

import asyncio
import os
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pytest
from temporalio.client import Client, WorkflowUpdateRPCTimeoutOrCancelledError

from lab.temporal_server import TemporalServer
from replace_etcd.cli.commands import answer as command
from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.client import answer_run
from replace_etcd.models.failed_replicas import FailedReplicasRequest
from replace_etcd.models.request import ReplacementRequest, SignedReason
from replace_etcd.models.result import EtcdNow
from replace_etcd.models.steps import PreflightResult, StepResult
from replace_etcd.temporal import replacements
from tests.support.clients.terminal import Terminal, working
from tests.support.scripted.script import PLAN, TARGET, Script
from tests.support.waiting import until

pytestmark = pytest.mark.tier("ci")

NODE_DOWN = PLAN.model_copy(
    update={"target": TARGET.model_copy(update={"node_ready": False, "volume_can_move": True})}
)


async def waiting(
    client: Client, script: Script, user_cluster: str, for_: str, *, require_approval: bool = False
) -> replacements.Handle:
    """A replacement that waits for an answer."""
    request = ReplacementRequest(user_cluster=user_cluster, require_approval=require_approval)
    run = await replacements.start(client, request, script.queue)
    async with asyncio.timeout(30):
        while True:
            seen = await replacements.progress(run)
            if seen is not None and seen.waiting_for == for_:
                return run
            await asyncio.sleep(0.05)


@pytest.mark.parametrize(
    ("words", "outcome", "code", "said"),
    [
        (("approve", "--by", "alice"), "replaced", 0, ""),
        (("decline", "--by", "bob", "--comment", "not now"), "declined", 3, "declined by bob: not now"),
        (("decline", "--by", "bob", "--reason", "not now"), "declined", 3, "declined by bob: not now"),
        (("abort", "--by", "eve", "--reason", "wrong one"), "cancelled", 5, ""),
    ],
)
async def test_replacement_waiting_for_approval_accepts_an_answer(
    client: Client,
    terminal: Terminal,
    script: Script,
    user_cluster: str,
    words: tuple[str, ...],
    outcome: str,
    code: int,
    said: str,
) -> None:
    async with working(client, script):
        run = await waiting(client, script, user_cluster, "approval", require_approval=True)
        script.requests_cancellation_of = run
        answer = await terminal(words[0], user_cluster, *words[1:])
        ended = await terminal("watch", user_cluster, "--json")
    assert (answer.code, answer.err) == (0, "")
    assert f"replace-etcd watch {user_cluster}" in answer.out
    assert (ended.code, ended.json["outcome"]) == (code, outcome)
    assert said in ended.json["reason"]
    if outcome == "replaced":
        assert ended.json["approved_by"] == "alice"


async def test_held_replacement_is_resolved(
    client: Client, terminal: Terminal, script: Script, user_cluster: str
) -> None:
    script.fail("add_member")
    async with working(client, script):
        await waiting(client, script, user_cluster, "resolve")
        refused = await terminal("approve", user_cluster)
        taken = await terminal("resolve", "abandon", user_cluster, "--by", "ann", "--reason", "tomorrow")
        ended = await terminal("watch", user_cluster, "--json")
    assert refused.code == 3
    assert "does not wait for approve: it is held; it accepts: resolve retry, resolve abandon" in refused.err
    assert taken.code == 0
    assert (ended.code, ended.json["outcome"]) == (6, "left_incomplete")
    assert "abandoned by ann: tomorrow" in ended.json["reason"]


async def test_approval_that_comes_too_early_or_twice_gets_its_cause(client, terminal, script, user_cluster):
    planning, draining = script.block("preflight"), script.block("drain_node")
    async with working(client, script):
        request = ReplacementRequest(user_cluster=user_cluster, require_approval=True)
        run = await replacements.start(client, request, script.queue)
        await planning.wait()
        early = await terminal("approve", user_cluster)
        script.release("preflight")

        async def asks():
            return (seen := await replacements.progress(run)) and seen.waiting_for

        await until(asks)
        await terminal("approve", user_cluster, "--by", "ann")
        await draining.wait()
        twice, against = await terminal("approve", user_cluster), await terminal("decline", user_cluster)
        script.release("drain_node")
        await run.result()
    assert (early.code, twice.code, against.code) == (3, 3, 3)
    assert "the plan is not ready; wait until" in early.err
    assert "ann has already approved the plan; nothing more is needed" in twice.err
    assert "ann has already approved the plan; to stop the run, use abort" in against.err


async def test_abort_of_many_replicas_names_the_command_that_stops_them(client, terminal, script):
    run = await replacements.start(client, FailedReplicasRequest(node=script.queue), script.queue)
    ended = await terminal("abort", run.id)
    await run.terminate()
    assert (ended.code, "workflow cancel" in ended.err, run.id in ended.err) == (3, True, True)


async def test_second_retry_names_the_first(client, terminal, script, user_cluster):
    script.fail("add_member")
    async with working(client, script):
        run = await waiting(client, script, user_cluster, "resolve")
        planning = script.block("preflight")
        await terminal("resolve", "retry", user_cluster, "--by", "ann")
        await planning.wait()
        twice = await terminal("resolve", "retry", user_cluster)
        script.release("preflight")
        await run.terminate()
    assert (twice.code, "ann has already answered the last hold with retry" in twice.err) == (3, True)


async def test_confirm_node_down_requires_a_reason(
    client: Client, terminal: Terminal, script: Script, user_cluster: str
) -> None:
    script.answers["preflight"] = PreflightResult(plan=NODE_DOWN)
    async with working(client, script):
        run = await waiting(client, script, user_cluster, "node")
        silent = await terminal("confirm-node-down", user_cluster)
        script.answers["preflight"] = PreflightResult(plan=PLAN)
        taken = await terminal("confirm-node-down", user_cluster, "--by", "ann", "--reason", "power is off")
        await asyncio.wait_for(run.result(), 60)
    assert silent.code == 2
    assert "--reason" in silent.err
    assert taken.code == 0
    assert script.inputs["delete_pod_of_dead_node"]["reason"] == "power is off"
    assert "node.kubernetes.io/out-of-service" in taken.out
    assert "taint_dead_node" not in script.calls


async def test_confirm_node_down_can_request_the_taint(
    client: Client, terminal: Terminal, script: Script, user_cluster: str
) -> None:
    script.answers["preflight"] = PreflightResult(plan=NODE_DOWN)
    async with working(client, script):
        run = await waiting(client, script, user_cluster, "node")
        script.answers["preflight"] = PreflightResult(plan=PLAN)
        await terminal("confirm-node-down", user_cluster, "--reason", "off", "--out-of-service")
        await asyncio.wait_for(run.result(), 60)
    assert "taint_dead_node" in script.calls


async def test_answer_is_not_sent_if_it_cannot_be_received(
    client: Client, terminal: Terminal, user_cluster: str
) -> None:
    run = await replacements.start(client, ReplacementRequest(user_cluster=user_cluster), "nobody-polls-this")
    deaf = await terminal("abort", user_cluster)
    await run.terminate()
    gone = await terminal("abort", user_cluster)
    assert deaf.code == 1
    assert "no worker polls the task queue nobody-polls-this" in deaf.err
    assert "nothing was sent" in deaf.err
    assert gone.code == 3
    assert f"{run.id} has already ended (terminated), so nothing was sent" in gone.err


async def test_answer_to_a_stopped_worker_times_out_with_a_message(
    client: Client,
    server: TemporalServer,
    script: Script,
    user_cluster: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Temporal still lists a worker as polling for a minute after the worker has stopped."""
    monkeypatch.setenv("TEMPORAL_ADDRESS", server.address)
    monkeypatch.setenv("TEMPORAL_CONFIG_FILE", os.devnull)
    monkeypatch.setattr(command, "TIMEOUT", timedelta(seconds=0.5))
    async with working(client, script):
        run = await waiting(client, script, user_cluster, "approval", require_approval=True)
    with pytest.raises(
        CliError, match=r"the answer was not accepted within 0\.5 s, but the run may still accept it"
    ) as ended:
        await command.send_answer(user_cluster, "abort", {"by": "ann", "reason": ""})
    assert ended.value.code == Exit.FAILED
    await run.terminate()


class Unheard:
    """Imitates the SDK's handle of a run without a worker: it repeats short calls to the server indefinitely."""

    id = "replace-etcd.user-cluster-1"

    def __init__(self) -> None:
        self.calls = asyncio.Event()

    async def execute_update(self, *_: object, **__: object) -> None:
        """Like the SDK, report a cancellation as a timeout of the call."""
        self.calls.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError as error:
            raise WorkflowUpdateRPCTimeoutOrCancelledError from error


async def test_timeout_applies_to_the_whole_answer_and_not_to_each_call() -> None:
    run: Any = Unheard()
    async with asyncio.timeout(10):
        with pytest.raises(TimeoutError, match=r"within 0\.1 s"):
            await answer_run(run, "abort", SignedReason(by="ann"), within=timedelta(seconds=0.1))


async def test_ctrl_c_is_not_reported_as_a_timeout() -> None:
    run: Any = Unheard()
    sending = asyncio.create_task(
        answer_run(run, "abort", SignedReason(by="ann"), within=timedelta(seconds=60))
    )
    await asyncio.wait_for(run.calls.wait(), 60)
    sending.cancel()
    with suppress(asyncio.CancelledError):
        await sending
    assert sending.cancelled()


async def test_command_of_a_notice_answers_only_its_own_run(client, terminal, script, user_cluster):
    async def is_listed():
        return await replacements.find(client, old.run_id) and await replacements.find(client, new.run_id)

    async with working(client, script):
        old = await waiting(client, script, user_cluster, "approval", require_approval=True)
        await terminal("decline", user_cluster)
        await replacements.ending(old)
        new = await waiting(client, script, user_cluster, "approval", require_approval=True)
        await until(is_listed)
        stale = await terminal("approve", old.run_id)
        assert (stale.code, f"replace-etcd status {old.run_id}" in stale.err) == (Exit.REFUSED, True)
        assert (await replacements.progress(new)).waiting_for == "approval"
        assert (await terminal("approve", new.run_id)).code == Exit.OK
        assert (await replacements.ending(new)).outcome == "replaced"


async def test_cancelled_run_ends_with_the_state_of_etcd(client, terminal, script, user_cluster):
    script.answers["delete_replacement_record"] = StepResult(etcd=EtcdNow(voters=3, healthy=2))
    draining = script.block("drain_node")
    async with working(client, script):
        run = await replacements.start(client, ReplacementRequest(user_cluster=user_cluster), script.queue)
        await asyncio.wait_for(draining.wait(), 60)
        await run.cancel()
        ended = await terminal("watch", user_cluster)
    order = ["one more failure would lose the quorum", "cancelled: stopped before the removal", "next: "]
    assert sorted(order, key=ended.out.index) == order
