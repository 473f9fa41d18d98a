"""The record's manual instructions: for any record, a valid shell script that acts only when that is safe."""

import subprocess
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import settings as examples
from hypothesis import strategies as st

from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import BEFORE_THE_REMOVAL, PAST_THE_REMOVAL, Phase
from replace_etcd.models.plan import Backup
from replace_etcd.models.record import TAKEN_BY_HAND, Record
from replace_etcd.models.result import Outcome
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand import instructions
from replace_etcd.settings import Settings
from tests.support.doubles.records import NEW, NOW, OLD, record
from tests.support.scripted.script import TARGET
from tests.support.suite.tiers import SELECTED

SETTINGS = Settings()
LIMIT = 100_000  # a ConfigMap may hold ten times as much
SURVIVORS = [
    "a0, started, kube-etcd-0, https://kube-etcd-0.kube-etcd:2380, https://kube-etcd-0.kube-etcd:2379, false",
    "c2, started, kube-etcd-2, https://kube-etcd-2.kube-etcd:2380, https://kube-etcd-2.kube-etcd:2379, false",
]
PEER, CLIENT = "https://kube-etcd-1.kube-etcd:2380", "https://kube-etcd-1.kube-etcd:2379"
UNSTARTED = f"{NEW}, unstarted, , {PEER}, , false"
LEARNER = f"{NEW}, started, kube-etcd-1, {PEER}, {CLIENT}, true"
VOTER = f"{NEW}, started, kube-etcd-1, {PEER}, {CLIENT}, false"
FAILED = f"{OLD}, started, kube-etcd-1, {PEER}, {CLIENT}, false"
SHELL_STRING = FlagPlace(
    pointer="/spec/template/spec/containers/0/command/2",
    original="exec etcd --name='$(POD_NAME)' \\\n  --initial-cluster-state=new\n",
    existing="exec etcd --name='$(POD_NAME)' \\\n  --initial-cluster-state=existing\n",
)

IN_CONFIG_MAP = FlagPlace(
    pointer="/spec/template/spec/containers/0/envFrom/0/configMapRef/name#ETCD_INITIAL_CLUSTER_STATE",
    original="options",
    existing="the-copy",
)


def target_with(**changes: Any) -> ReplacementTarget:
    return TARGET.model_copy(update=changes)


def commands(text: str) -> list[str]:
    """Return the lines that a shell executes."""
    return [line for line in text.splitlines() if line and not line.startswith("#")]


def accepted_by_a_shell(text: str) -> bool:
    return subprocess.run(["sh", "-n"], input=text, text=True, check=False).returncode == 0


some_target = st.one_of(
    st.none(),
    st.sampled_from([TARGET, target_with(survivors=[])]),
    st.builds(
        target_with,
        member_id=st.text(),
        member_name=st.text(),
        peer_urls=st.lists(st.text()),
        node=st.text(),
        join_as_learner=st.booleans(),
        survivors=st.lists(st.sampled_from(TARGET.survivors), max_size=3),
        flag=st.builds(FlagPlace, pointer=st.text(), original=st.text(), existing=st.text()),
        update_strategy=st.dictionaries(st.text(), st.text()),
        data_path=st.text(),
        volume_to_leave=st.text(),
    ),
)
backups = st.one_of(
    st.none(), st.builds(Backup, manifest=st.none() | st.dictionaries(st.text(), st.text() | st.integers()))
)


@given(
    phase=st.sampled_from(Phase),
    furthest=st.sampled_from(Phase),
    outcome=st.none() | st.sampled_from(Outcome),
    target=some_target,
    backup=backups,
    reason=st.text(),
    replica=st.text(),
)
@examples(max_examples=300 if "ci" in SELECTED else 60, deadline=None)
def test_any_record_has_instructions_of_limited_size(
    phase: Phase,
    furthest: Phase,
    outcome: Outcome | None,
    target: ReplacementTarget | None,
    backup: Backup | None,
    reason: str,
    replica: str,
) -> None:
    changes = {"furthest": furthest, "outcome": outcome, "target": target, "backup": backup}
    text = instructions(record(phase, **changes, reason=reason, replica=replica), SETTINGS)
    assert TAKEN_BY_HAND in text
    assert len(text) < LIMIT


@pytest.mark.parametrize("outcome", [None, Outcome.LEFT_INCOMPLETE])
@pytest.mark.parametrize("phase", Phase)
def test_instructions_of_each_phase_are_valid_shell(phase: Phase, outcome: Outcome | None) -> None:
    for changes in ({}, {"target": None}, {"backup": None}, {"backup": Backup()}):
        assert accepted_by_a_shell(instructions(record(phase, outcome=outcome, **changes), SETTINGS))
    for flag in (SHELL_STRING, IN_CONFIG_MAP):
        odd = target_with(flag=flag, join_as_learner=False, service_to_widen="peers")
        assert accepted_by_a_shell(instructions(record(phase, outcome=outcome, target=odd), SETTINGS))


@pytest.mark.parametrize("phase", [Phase.DRAINING, Phase.ADDING, Phase.RESTORING])
def test_config_map_copy_is_deleted_just_before_the_record(phase: Phase) -> None:
    text = instructions(record(phase, target=target_with(flag=IN_CONFIG_MAP)), SETTINGS)
    *_, copy, last = [line for line in commands(text) if "delete configmap" in line]
    assert (" the-copy " in copy, SETTINGS.record in last) == (True, True)


@pytest.mark.parametrize("phase", [Phase.DRAINING, Phase.ADDING, Phase.RESTORING])
def test_service_is_restored_only_if_the_replacement_edits_it(phase: Phase) -> None:
    patch = "kubectl -n user-cluster-1 patch service peers"
    assert patch in instructions(record(phase, target=target_with(service_to_widen="peers")), SETTINGS)
    assert "patch service" not in instructions(record(phase), SETTINGS)


@pytest.mark.parametrize(("size", "is_hashed"), [(10**8, True), (10**8 + 1, False), (0, False)])
def test_only_a_small_database_is_hashed_by_hand(size: int, is_hashed: bool) -> None:
    text = instructions(record(Phase.REJOINING, target=target_with(database_bytes=size)), SETTINGS)
    assert ("endpoint hashkv" in text, "equal hashes" in text) == (is_hashed, is_hashed)


def test_a_service_that_an_operator_has_reverted_is_widened_by_hand() -> None:
    """Otherwise the survivors cannot resolve the new member, and the script waits forever."""
    text = instructions(record(Phase.REJOINING, target=target_with(service_to_widen="peers")), SETTINGS)
    widened, _, joined = text.partition("Wait until the new member is one of")
    assert '"publishNotReadyAddresses": true' in widened
    assert '"publishNotReadyAddresses": null' in joined  # a merge: also where somebody has taken it out


def test_rollback_restores_the_service_after_the_uncordon() -> None:
    text = instructions(record(Phase.DRAINING, target=target_with(service_to_widen="peers")), SETTINGS)
    assert text.index("kubectl uncordon") < text.index("patch service peers")


@pytest.mark.parametrize("outcome", [None, Outcome.LEFT_INCOMPLETE])
@pytest.mark.parametrize("phase", Phase)
def test_member_is_not_added_by_hand_if_the_image_adds_it(phase: Phase, outcome: Outcome | None) -> None:
    flag = FlagPlace(pointer="/spec/template/spec/containers/0/name", original="etcd", existing="etcd")
    target = target_with(flag=flag, joins_by_itself=True, join_as_learner=False)
    text = instructions(record(phase, outcome=outcome, target=target), SETTINGS)
    assert accepted_by_a_shell(text)
    assert all(word not in text for word in ("member add", "existing", "flag back", "the flag"))
    if phase in (Phase.REMOVING, Phase.CLEANING):
        assert text.index("rm -rf") < text.index("do not add it by hand")


@pytest.mark.parametrize("phase", Phase)
def test_reconciled_objects_are_not_edited(phase: Phase) -> None:
    flag = FlagPlace(pointer="/spec/template/spec/containers/0/name", original="etcd", existing="etcd")
    target = target_with(flag=flag, joins_by_itself=True, is_reconciled=True, join_as_learner=False)
    text = instructions(record(phase, target=target), SETTINGS)
    assert accepted_by_a_shell(text)
    assert not [
        each for each in commands(text) if "patch statefulset" in each or "PodDisruptionBudget" in each
    ]
    assert "OnDelete" not in text


def test_a_reason_cannot_become_a_command() -> None:
    plain = instructions(record(), SETTINGS)
    with_reason = instructions(record(reason="the node is gone\nrm -rf /\r\nreboot"), SETTINGS)
    assert "the node is gone; rm -rf /; reboot" in " ".join(with_reason.replace("\n# ", " ").split())
    assert commands(with_reason) == commands(plain)


@pytest.mark.parametrize("phase", BEFORE_THE_REMOVAL)
def test_before_the_removal_nothing_is_removed_added_or_wiped(phase: Phase) -> None:
    text = "\n".join(commands(instructions(record(phase), SETTINGS)))
    assert all(word not in text for word in ("member remove", "member add", "rm -rf", "move-leader"))
    assert '"value": "--initial-cluster-state=new"' in text


@pytest.mark.parametrize("phase", PAST_THE_REMOVAL)
def test_after_the_removal_the_flag_is_restored_only_when_all_voters_are_healthy(phase: Phase) -> None:
    text = instructions(record(phase), SETTINGS)
    before, _, after = text.partition(
        '"op": "replace", "path": "/spec/template/spec/containers/0/args/3",'
        ' "value": "--initial-cluster-state=new"'
    )
    assert after
    assert "\nwait_until healthy\n" in before
    assert '"value": {"type": "RollingUpdate"}' not in before


@pytest.mark.parametrize("furthest", PAST_THE_REMOVAL)
def test_hold_after_the_removal_offers_no_rollback(furthest: Phase) -> None:
    for phase in (Phase.HELD, Phase.ROLLING_BACK):
        text = instructions(record(phase, furthest=furthest), SETTINGS)
        assert "Nothing is removed" not in text


def test_hold_before_the_removal_offers_a_rollback() -> None:
    text = instructions(record(Phase.HELD, furthest=Phase.PROTECTING), SETTINGS)
    assert "Nothing is removed" in text


def test_record_without_a_target_is_only_taken_over() -> None:
    text = "\n".join(commands(instructions(record(target=None), SETTINGS)))
    assert "kubectl -n user-cluster-1 patch configmap kube-etcd-replacement" in text
    assert all(word not in text for word in ("delete", "member", "apply", "statefulset kube-etcd"))


class Terminal:
    """Runs the shell functions of the first step with a fake kubectl."""

    def __init__(self, directory: Path, text: str) -> None:
        self._directory = directory
        self._names = text.split("\n\n")[2]
        assert self._names.startswith("# 1.")

    def kubectl(self, script: str) -> None:
        """Install the script as the fake kubectl."""
        file = self._directory / "kubectl"
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    def lists(self, *members: str) -> None:
        """Make every survivor list these members."""
        self.kubectl("\n".join(f"echo '{member}'" for member in members))

    def succeeds(self, condition: str) -> bool:
        """Whether the shell condition succeeds."""
        script = f"{self._names}\n{condition} >/dev/null 2>&1"
        path = f"{self._directory}:/usr/local/bin:/usr/bin:/bin"
        return subprocess.run(["sh", "-c", script], env={"PATH": path}, check=False).returncode == 0


@pytest.fixture
def terminal(tmp_path: Path) -> Terminal:
    return Terminal(tmp_path, instructions(record(), SETTINGS))


@pytest.mark.parametrize(
    ("members", "true"),
    [
        ([*SURVIVORS], {"removed", "absent"}),
        ([*SURVIVORS, FAILED], {"listed", "started", "voter"}),
        ([*SURVIVORS, UNSTARTED], {"removed", "listed", "unstarted"}),
        ([*SURVIVORS, LEARNER], {"removed", "listed", "started"}),
        ([*SURVIVORS, VOTER], {"removed", "listed", "started", "voter"}),
    ],
)
def test_shell_conditions_match_the_member_list(
    terminal: Terminal, members: list[str], true: set[str]
) -> None:
    terminal.lists(*members)
    conditions = ["removed", "absent", "listed", "unstarted", "started", "voter"]
    assert {condition for condition in conditions if terminal.succeeds(condition)} == true


@pytest.mark.parametrize(
    "condition", ["removed", "absent", "listed", "unstarted", "started", "voter", "healthy"]
)
def test_condition_fails_if_kubectl_fails_or_prints_nothing(terminal: Terminal, condition: str) -> None:
    terminal.kubectl("exit 1")
    assert not terminal.succeeds(condition)
    terminal.kubectl("true")  # it succeeds, and prints nothing
    assert not terminal.succeeds(condition)


def test_one_survivor_that_does_not_answer_is_enough_not_to_wipe(terminal: Terminal) -> None:
    listing = "\n".join(f"echo '{member}'" for member in SURVIVORS)
    terminal.kubectl(f'case "$*" in *kube-etcd-2*) exit 1 ;; esac\n{listing}')
    assert not terminal.succeeds("absent")
    assert not terminal.succeeds("removed")


def test_one_survivor_that_still_lists_the_member_is_enough_not_to_wipe(terminal: Terminal) -> None:
    listing = "\n".join(f"echo '{member}'" for member in SURVIVORS)
    terminal.kubectl(f"""{listing}\ncase "$*" in *"exec kube-etcd-2"*) echo '{FAILED}' ;; esac""")
    assert not terminal.succeeds("absent")
    assert not terminal.succeeds("removed")


@pytest.mark.parametrize(
    ("changes", "current"),
    [
        ({}, True),
        ({"phase": Phase.ADDING, "furthest": Phase.ADDING}, False),
        ({"phase": Phase.HELD}, False),
        ({"outcome": Outcome.LEFT_INCOMPLETE}, False),
    ],
)
def test_instructions_detect_that_the_record_has_changed(
    terminal: Terminal, tmp_path: Path, changes: dict[str, Any], current: bool
) -> None:
    (tmp_path / "record.json").write_text(record(**changes).to_data()["record.json"])
    terminal.kubectl(f"cat {tmp_path}/record.json")
    assert terminal.succeeds("record_is_unchanged") is current


@pytest.mark.parametrize("seconds", [0, 30])
@pytest.mark.parametrize("written", [NOW, NOW + timedelta(minutes=10, seconds=9)])
def test_the_lease_of_the_last_attempt_is_waited_out_whatever_the_clocks_say(
    terminal: Terminal, tmp_path: Path, written: datetime, seconds: int
) -> None:
    held = record(updated_at=written, until=written + timedelta(seconds=seconds))
    (tmp_path / "record.json").write_text(held.to_data()["record.json"])
    terminal.kubectl(f"cat {tmp_path}/record.json")
    assert terminal.succeeds(f'sleep() {{ [ "$1" = {seconds} ]; }}; lease_has_ended')


def test_unreadable_lease_does_not_count_as_expired(terminal: Terminal) -> None:
    terminal.kubectl("exit 1")
    assert not terminal.succeeds("lease_has_ended")


def test_record_keeps_the_name_of_the_person_who_took_it_over() -> None:
    taken = record(taken_by_hand="ann")
    assert taken.to_data()[TAKEN_BY_HAND] == "ann"
    assert Record.from_data(taken.to_data()) == taken
    assert TAKEN_BY_HAND not in record().to_data()
