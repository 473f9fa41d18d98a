"""`start` in local mode: the plan, the questions, and what stays in the state directory."""

import json
import os
import time

import pytest

from replace_etcd.cli.exits import Exit

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]

APPROVAL = "Carry out this plan? [y/N]"


@pytest.mark.tier("ci")
async def test_start_shows_the_plan_asks_and_replaces(ann, etcd):
    start = await ann.begins("start", "-n", etcd.namespace, terminal=True)
    await start.shows("kube-etcd-1")
    await start.shows(APPROVAL)
    await etcd.is_untouched()
    second = await ann.runs("start", "-n", etcd.namespace, "--yes", code=Exit.REFUSED)
    assert "already running in another command" in second.text
    (state,) = ann.states
    old = state / "snapshots" / "finished" / "20260101T000000Z-9b1c2d3e-kube-etcd-0.db"
    old.parent.mkdir()
    old.touch()
    os.utime(old, (0, time.time() - 8 * 86400))

    start.types("y\n")
    await start.ends(Exit.OK)
    await etcd.is_replaced()
    await ann.has_no_process()
    (snapshot,) = state.glob("snapshots/*/*.db")
    assert snapshot.parent.name == etcd.namespace

    kubeconfig = ann.home / ".kube" / "config"
    kubeconfig.write_text(kubeconfig.read_text().replace("lab", "renamed"))
    audit = await ann.runs("audit", "show", "-n", etcd.namespace, "-o", "json")
    assert "replaced" in audit.out
    assert "ann" in audit.out
    summary = json.loads(audit.out)["summary"]
    assert "with the command line, name only stated" in summary["approved"][0]
    assert summary["acted_as"] != ["not recorded"]

    listed = await ann.runs("audit", "list")
    assert "only the namespace default of your context is searched" in listed.text
    assert (etcd.namespace in listed.out, "kubectl replace-etcd audit list -A" in listed.text) == (
        False,
        True,
    )
    everywhere = await ann.runs("audit", "list", "-A")
    assert (etcd.namespace in everywhere.out, "is searched" in everywhere.text) == (True, False)
    assert "list all with: kubectl replace-etcd list -A" in (await ann.runs("list")).out
    for command in ("export", "year"):
        assert f"audit {command} -A" in (await ann.runs("audit", command)).text
    assert ann.states == [state]


@pytest.mark.tier("all")
async def test_without_a_terminal_or_without_yes_nothing_is_changed(ann, etcd):
    start = await ann.runs("start", "-n", etcd.namespace, "-o", "json", code=Exit.REFUSED)
    assert json.loads(start.out)["outcome"] == "declined"
    assert f"  kubectl replace-etcd start -n {etcd.namespace} -o json --yes\n" in start.text
    start = await ann.begins("start", "-n", etcd.namespace, terminal=True)
    start.types("y\n")  # before the plan was shown
    await start.answers(APPROVAL, "")
    await start.ends(Exit.REFUSED)
    await etcd.is_untouched()


@pytest.mark.tier("all")
async def test_an_answer_from_a_second_terminal_ends_the_question(ann, etcd):
    start = await ann.begins("start", "-n", etcd.namespace, terminal=True)
    await start.shows(APPROVAL)
    status = await ann.runs("status", "-n", etcd.namespace, "-o", "json")
    assert "waiting_for_approval" in status.out
    await ann.runs("abort", "-n", etcd.namespace)
    await start.ends(Exit.CANCELLED)
    await etcd.is_untouched()


@pytest.mark.tier("all")
async def test_yes_never_confirms_that_a_node_is_off(ann, failed):
    etcd = await failed(dead=True)
    start = await ann.runs("start", "-n", etcd.namespace, "--yes", code=Exit.REFUSED)
    assert f"  kubectl replace-etcd confirm-node-down {etcd.namespace} --reason WHY" in start.text
    assert not etcd.cluster.removed

    start = await ann.begins("start", "-n", etcd.namespace, "--yes", terminal=True)
    await start.answers("Type one of retry, abandon, abort, off, later:", "off")
    await start.answers("How do you know that the machine is off?", "I pulled its plug")
    await start.answers("Taint the node? [y/N]", "n")
    await start.ends(Exit.OK)
    assert len(etcd.cluster.removed) == 1
    assert "I pulled its plug" in (await ann.runs("audit", "show", "-n", etcd.namespace, "--json")).out


@pytest.mark.tier("all")
async def test_all_failed_members_are_replaced_under_one_approval_also_after_a_kill(ann, failed):
    one, other = await failed(), await failed()
    removal = one.hold("member add")
    start = await ann.begins("start", "-A", terminal=True)
    await start.answers("Carry out these plans? [y/N]", "y")
    await start.reaches(removal.arrived)
    await ann.kills(start)
    removal.lose()
    assert "continuing replace-failed-etcd.all" in (await ann.runs("start", "-A")).text
    await one.is_replaced()
    await other.is_replaced()
