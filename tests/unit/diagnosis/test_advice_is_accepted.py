"""Advice asks the checks of the command that it names, and gives the remedy of a check that would refuse."""

from copy import deepcopy
from dataclasses import replace

import pytest

from replace_etcd.diagnosis.advice.combined import remedy_for_healthy_etcd
from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import MajorityView
from replace_etcd.diagnosis.recovery_checks import check_start_of_learners
from replace_etcd.kubernetes.edits.halted_rollout import FORMER
from replace_etcd.models.plan import any_refusal
from replace_etcd.models.procedures import Runbook
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.recovery.need import check_next_action
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import CONTAINER, HOOK, RECOVER, Installed, crashes, full, serves
from tests.unit.diagnosis.observations import observation

OLD = serves() | {"revision": 1}
DAMAGED = crashes(ex.DAMAGED)
REMOVES = "etcdctl member remove 1"
RUNS = ("replace-etcd recover", "replace-etcd start")


def advice_without_run(observed, **options):
    diagnosis = assess(observed, **options)
    assert not [command for command in diagnosis.next.remedy.commands if command.startswith(RUNS)]
    return f"{diagnosis.summary} {diagnosis.next.remedy}"


def without_hook():
    etcd = Installed(**HOOK)
    del etcd.container["lifecycle"]
    return etcd.change()


def halted():
    etcd = without_hook()
    etcd.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    etcd.stateful_set["metadata"]["annotations"] = {FORMER: '{"type":"RollingUpdate"}'}
    return etcd.observation(OLD, OLD, serves(), majority=MajorityView(ex.LISTED))


def with_script(observed, script):
    return replace(observed, own_hooks={"etcd-0/etcd": script, "etcd-1/etcd": script})


@pytest.mark.parametrize(
    ("made", "advised"),
    [
        (halted, lambda observed: remedy_for_healthy_etcd(incident_of(observed))),
        (lambda: full(without_hook(), (1, 1, 2)), lambda observed: assess(observed).next.remedy),
    ],
    ids=["halted", "full"],
)
def test_no_repair_is_advised_that_would_run_a_hook_of_an_earlier_template(made, advised):
    assert advised(with_script(made(), "sleep 5")).commands == [RECOVER]
    observed = with_script(made(), REMOVES)
    remedy = advised(observed)
    assert RECOVER not in remedy.commands
    assert "preStop hook of etcd-0 runs `member remove`" in remedy.sentence
    (refusal,) = check_next_action(RecoveryRequest(user_cluster="tenant"), observed, assess(observed))
    assert "Put that hook into the pod template" in refusal.remedy


def test_rollback_that_restarts_no_pod_with_the_hook_is_advised():
    etcd = without_hook().change(args=["--no-such-flag"])
    observed = etcd.observation(OLD, OLD, crashes("flag provided but not defined: -no-such-flag\n"))
    assert assess(with_script(observed, REMOVES)).next.remedy.commands == [RECOVER]


def forced(stateful_set):
    stateful_set["spec"]["template"]["spec"]["containers"][0]["args"].append("--force-new-cluster")


def unknown_strategy(stateful_set):
    stateful_set["spec"]["updateStrategy"] = {"type": "Recreate"}


def partition(stateful_set):
    stateful_set["spec"]["updateStrategy"] = {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}
    stateful_set["status"]["currentRevision"] = "earlier"


def script_changes_members(stateful_set):
    init = {"name": "join", "command": ["sh", "-c", "etcdctl member add"]}
    stateful_set["spec"]["template"]["spec"]["initContainers"] = [init]


def repair():
    etcd = Installed(resources={"limits": {"memory": "64Mi"}})
    return etcd.observation(serves(), serves(), crashes(reason="OOMKilled"))


def restore():
    return Installed().observation(DAMAGED, DAMAGED, DAMAGED)


def addition():
    return Installed().observation(serves(), DAMAGED, DAMAGED, majority=MajorityView(ex.LISTED[:1]))


@pytest.mark.parametrize(
    ("made", "edit", "words"),
    [
        *((made, forced, "etcd has it in args") for made in (repair, restore, addition)),
        *((made, unknown_strategy, "updateStrategy Recreate") for made in (repair, restore, addition)),
        *((made, partition, "stands at a partition") for made in (restore, addition)),
        (addition, script_changes_members, "init container join runs `member add`"),
    ],
)
def test_no_recovery_is_advised_that_the_stateful_set_rules_out(made, edit, words):
    observed = made()
    assert assess(observed).next.remedy.commands == [RECOVER]
    edit(observed.stateful_set)
    assert words in advice_without_run(observed)


@pytest.mark.parametrize(("pod", "is_added"), [("etcd-0", False), ("etcd-1", True)])
def test_no_member_joins_a_voter_whose_restart_would_force_a_new_cluster(pod, is_added):
    observed = addition()
    containers = deepcopy(observed.pods[pod]["spec"]["containers"])
    containers[0]["args"].append("--force-new-cluster")
    observed.pods[pod]["spec"] = observed.pods[pod]["spec"] | {"containers": containers}
    assert (assess(observed).next.remedy.commands == [RECOVER]) is is_added
    assert any_refusal(check_start_of_learners(observed)) is not is_added


def test_no_replacement_is_advised_with_a_release_that_cannot_join():
    etcd = Installed(image="registry.example/etcd:3.6.4").change(image=CONTAINER["image"])
    etcd.stateful_set["spec"]["updateStrategy"] = {"type": "OnDelete"}
    survivor = serves(version="3.6.4") | {"revision": 1}
    observed = etcd.observation(survivor, survivor, DAMAGED, majority=MajorityView(ex.LISTED))
    assert "cannot join a cluster of version 3.6" in advice_without_run(observed)


def test_no_runbook_is_advised_if_the_initial_cluster_has_another_peer():
    observed = observation(["healthy", "damaged", "healthy"])
    assert assess(observed, procedure=Runbook()).next.kind == "replace"
    first, *others = observed.majority.members
    moved = first.model_copy(update={"peer_urls": ["https://etcd-0.etcd:2380"]})
    observed = replace(observed, majority=replace(observed.majority, members=[moved, *others]))
    assert "--initial-cluster does not name" in advice_without_run(observed, procedure=Runbook())
