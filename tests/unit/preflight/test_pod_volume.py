"""What is refused or warned of if the data is on a hostPath or in an emptyDir, and the manual instructions for it."""

import subprocess
from unittest.mock import AsyncMock

import pytest

from replace_etcd.kubernetes.pods.volume_contents import Files, VolumeContents
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.models.data_volume import EmptyDir, HostPath
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings, Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.stages import check_pod_volume
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.storage.pod_volume import check_failed_node, check_pod_adds_itself
from replace_etcd.preflight.storage.volume import check_files
from replace_etcd.record.by_hand import instructions
from replace_etcd.settings import Settings
from tests.support.records import record
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd, status_of
from tests.support.without_claim import HOST_PATH, pod_on, stateful_set_on

EMPTY_DIR = {"emptyDir": {}}


def state_on(source):
    etcd, pod = ScriptedEtcd(), pod_on(source)
    etcd.permitted, etcd.rules = AsyncMock(return_value=True), AsyncMock(return_value=[])
    etcd.objects["pods", "etcd-1"] = pod
    state = PreflightState(etcd.tools(), ReplacementRequest(user_cluster="user-cluster-1"), Findings())
    state.replica, state.container, state.pods = "etcd-1", "etcd", {"etcd-1": pod}
    state.stateful_set, state.flag = stateful_set_on(source), TARGET.flag
    state.node = {"metadata": {"name": "node-2", "labels": {"kubernetes.io/hostname": "node-2"}}}
    state.pod_volume, state.data_path = locate_data(pod, "etcd").volume, "."
    state.survivors, state.around = TARGET.survivors, Surroundings(on_node=[pod])
    state.statuses = {each.pod: status_of(each.member_id, 1, 1) for each in TARGET.survivors}
    return state


def template(state):
    return state.stateful_set["spec"]["template"]["spec"]


def survivor_on_the_node(state):
    state.around.on_node.append(pod_on(HOST_PATH, name="etcd-0"))


def may_not_list(state):
    state.around = Surroundings(on_node=Unread("pods", "403"))


def may_not_patch(state):
    state.tools.cluster.permitted.return_value = False


def tolerates_everything(state):
    template(state)["tolerations"] = [{"operator": "Exists"}]


def other_path(state):
    template(state)["volumes"] = [{"name": "data", "hostPath": {"path": "/var/lib/etcd"}}]


def no_hostname(state):
    state.node["metadata"]["labels"] = {}


def reconciled(state):
    state.is_reconciled = True


def flag_in_config_map(state):
    state.flag = FlagPlace(pointer="/spec#STATE", original="options", existing="copy")


def always_existing(state):
    state.flag = TARGET.flag.model_copy(update={"original": TARGET.flag.existing})


@pytest.mark.parametrize(
    ("source", "change", "verdict", "words"),
    [
        (HOST_PATH, None, None, ""),
        (EMPTY_DIR, None, None, ""),
        (EMPTY_DIR, tolerates_everything, None, ""),
        (HOST_PATH, flag_in_config_map, None, ""),
        (HOST_PATH, survivor_on_the_node, Verdict.REFUSE, "user-cluster-1/etcd-0 also uses"),
        (HOST_PATH, may_not_list, Verdict.REFUSE, "the pods on node-2 may not be listed"),
        (HOST_PATH, tolerates_everything, Verdict.REFUSE, "despite the cordon"),
        (HOST_PATH, other_path, Verdict.REFUSE, "hostPath /var/lib/etcd, which is not checked"),
        (EMPTY_DIR, other_path, Verdict.REFUSE, "hostPath /var/lib/etcd, which is not checked"),
        (HOST_PATH, no_hostname, Verdict.REFUSE, "has no label kubernetes.io/hostname"),
        (HOST_PATH, reconciled, Verdict.REFUSE, "its controller would undo that"),
        (EMPTY_DIR, may_not_patch, Verdict.REFUSE, "without the permission patch pods"),
        (EMPTY_DIR, flag_in_config_map, Verdict.REFUSE, "temporary copy of ConfigMap options"),
        ({"emptyDir": {"sizeLimit": "100Mi"}}, None, Verdict.REFUSE, "has the sizeLimit 100Mi"),
        ({"emptyDir": {"medium": "Memory"}}, None, Verdict.WARN, "after a reboot of the node"),
        (EMPTY_DIR, always_existing, Verdict.WARN, "the pod template has the flag existing"),
    ],
)
async def test_verdict(source, change, verdict, words):
    state = state_on(source)
    if change:
        change(state)
    await check_pod_volume(state)
    found = [check for check in state.findings.checks if check.verdict is not Verdict.OK]
    assert [(check.verdict, words in check.evidence) for check in found] == (
        [(verdict, True)] if verdict else []
    )


@pytest.mark.parametrize(("step", "may_move"), [(None, False), (Phase.CLEANING, True), (Phase.ADDING, False)])
async def test_pod_leaves_a_failed_node_only_while_it_has_no_member(step, may_move):
    state = state_on(EMPTY_DIR)
    state.node_ready, state.resume = False, step and Resume(step=step, why="a test")
    await check_pod_volume(state)
    check_failed_node(state)
    assert (state.volume_can_move, state.findings.refused) == (may_move, not may_move)


def test_files_of_the_start_scripts_belong_to_the_member():
    def check(*names):
        files = Files([(f"data/{name}", 4096) for name in names], len(names))
        contents = VolumeContents(1, 1, None, 0, 0, files, Files(), Files())
        return check_files(TARGET.model_copy(update={"pod_volume": HostPath(path="/srv")}), contents)

    assert check("member_id", "new_member_envs").verdict is Verdict.OK
    assert check("member_id", "notes").evidence.endswith(": data/notes (4 KiB)")


def test_files_of_the_node_in_the_data_directory_are_refused():
    contents = VolumeContents(1, 1, None, 0, 0, Files([("kubelet", 4096)], 1), Files(), Files())
    on_host_path = TARGET.model_copy(update={"pod_volume": HostPath(path="/var/lib")})
    assert [check_files(each, contents).verdict for each in (TARGET, on_host_path)] == [
        Verdict.WARN,
        Verdict.REFUSE,
    ]


@pytest.mark.parametrize("by_image", [False, True])
@pytest.mark.parametrize("volume", [HostPath(path="/srv/etcd"), EmptyDir(name="data")], ids=str)
def test_manual_instructions_touch_pod_and_flag_only_after_the_removal(volume, by_image):
    flag = TARGET.flag.model_copy(update={"existing": TARGET.flag.original}) if by_image else TARGET.flag
    target = TARGET.model_copy(update={"pod_volume": volume, "joins_by_itself": by_image, "flag": flag})
    assert "delete pod kube-etcd-1" not in instructions(record(Phase.DRAINING, target=target), Settings())
    text = instructions(record(Phase.REMOVING, target=target), Settings())
    assert subprocess.run(["sh", "-n"], input=text, text=True, check=False).returncode == 0
    before, _, after = text.partition("until removed")
    assert "delete pod" not in before
    assert TARGET.flag.path not in before
    assert after.count("delete pod kube-etcd-1") == (2 if volume.outlives_pod and not by_image else 1)


@pytest.mark.parametrize(
    ("joins_by_itself", "in_template", "in_pod", "is_refused"),
    [
        (False, "existing", "existing", False),
        (True, "new", "new", False),
        (True, "new", "existing", True),  # an earlier replacement has created the pod
        (True, "existing", "existing", True),
    ],
)
async def test_failed_pod_that_may_add_itself_is_refused(joins_by_itself, in_template, in_pod, is_refused):
    state, flag = state_on(EMPTY_DIR), "--initial-cluster-state="
    state.joins_by_itself = joins_by_itself
    state.flag = TARGET.flag.model_copy(update={"original": flag + in_template})
    state.pods["etcd-1"]["spec"]["containers"][0]["command"][1] = flag + in_pod
    state.findings.refuse("another check", "fails", "mend it")
    check_pod_adds_itself(state)
    # The command that removes the member is printed only if no other check refuses.
    found = [(check.verdict, check.commands) for check in state.findings.checks[1:]]
    assert found == [(Verdict.REFUSE, [])] * is_refused
