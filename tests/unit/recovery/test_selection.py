"""Which procedure a recovery chooses: from an observation, between options, and after an examination."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import MajorityView
from replace_etcd.etcd.etcdctl import Alarm, CommandOutcome
from replace_etcd.kubernetes.shapes.charts import VARIABLE
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.errors import CommandFailed
from replace_etcd.models.etcd_diagnosis import ClusterCause, Cure, EtcdDiagnosis, RootCause
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Member, any_refusal
from replace_etcd.models.recovery import (
    Action,
    Addition,
    Client,
    HeldBack,
    Loss,
    LostNode,
    PasswordChange,
    Procedure,
    RecoveryRequest,
    Renaming,
)
from replace_etcd.models.repair import Repair, Space
from replace_etcd.recovery.held_back import with_held_back_pods
from replace_etcd.recovery.members.plan import may_add_members
from replace_etcd.recovery.repair.plan import UNEXAMINED, with_repair
from replace_etcd.recovery.selection import (
    Options,
    Selection,
    choose,
    options_of,
    undo_of_unfinished,
    with_choice,
    without_addition,
    without_password_change,
)
from replace_etcd.settings import Settings
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import CONTAINER, Installed, crashes, serves
from tests.unit.recovery.targets import copy, target

REPAIR = Repair(sentence="raise the limit")
SPACE = Repair(sentence="free space", space=Space(quota=1))
SUSPENSION = Repair(sentence="", is_part_of_restore=True)
RENAMING = Renaming(changes=[], quorum_of="c")
ADDITION = Addition(cluster_id="c", voters=["etcd-0"], departed=["etcd-1"], update_strategy={}, revision="r")
HAND_OVER = ADDITION.model_copy(update={"joined": ["etcd-1"]})
PASSWORD = PasswordChange(source="Secret root")
DENIED_PASSWORD = PasswordChange(source="Secret root", is_denied=True)
NEED = [Check.refuse("need", "etcd is healthy", "nothing is to be recovered")]
WHICH_SECRET = [Check.refuse("root's password", "the Secret is not known", "name the Secret")]
CLIENTS = [Client(kind="Deployment", namespace="tenant", name="api", replicas=1)]
AS_ROOT = Selection(Procedure.CHANGE_TEMPLATE, repair=UNEXAMINED)
CHOICES = {
    "nothing less helps": (Options(), Selection(Procedure.RESTORE, NEED)),
    "a restore with a suspension": (
        Options(suspension=SUSPENSION),
        Selection(Procedure.RESTORE, NEED, suspension=SUSPENSION),
    ),
    "an undo": (Options(Action.UNDO), Selection(Procedure.UNDO, NEED)),
    "a deletion": (Options(Action.DELETE_OLD_DATA), Selection(Procedure.DELETE_OLD_DATA, NEED)),
    "a repair": (Options(repair=REPAIR), Selection(Procedure.CHANGE_TEMPLATE, repair=REPAIR)),
    "a full database": (Options(repair=SPACE), Selection(Procedure.FREE_SPACE, repair=SPACE)),
    "peer URLs before an addition": (
        Options(renaming=RENAMING, addition=ADDITION, password_change=PASSWORD),
        Selection(Procedure.UPDATE_PEER_URLS, renaming=RENAMING),
    ),
    "an addition before the password": (
        Options(addition=ADDITION, password_change=PASSWORD),
        Selection(Procedure.ADD_MEMBERS, NEED, addition=ADDITION),
    ),
    "a hand-over needs no cause": (
        Options(addition=HAND_OVER),
        Selection(Procedure.ADD_MEMBERS, addition=HAND_OVER),
    ),
    "a password that may work": (
        Options(password_change=PASSWORD),
        Selection(Procedure.SET_PASSWORD, postponed=NEED, password_change=PASSWORD),
    ),
    "a denied password explains the denials": (
        Options(needs_root=True, password_change=DENIED_PASSWORD),
        Selection(Procedure.SET_PASSWORD, password_change=DENIED_PASSWORD),
    ),
    "an unknown Secret": (
        Options(needs_root=True, password_refusals=WHICH_SECRET),
        Selection(Procedure.RESTORE, WHICH_SECRET),
    ),
    "only root can tell": (Options(needs_root=True), AS_ROOT),
    "root before a repair": (Options(needs_root=True, repair=SPACE), AS_ROOT),
    "root before peer URLs": (Options(needs_root=True, renaming=RENAMING, password_change=PASSWORD), AS_ROOT),
    "root before an addition": (
        Options(needs_root=True, addition=ADDITION, password_change=PASSWORD),
        AS_ROOT,
    ),
}


@pytest.mark.parametrize(("options", "choice"), CHOICES.values(), ids=CHOICES)
def test_the_least_that_helps_is_chosen(options, choice):
    assert choose(replace(options, need_checks=NEED)) == choice


def request(**fields):
    return RecoveryRequest(user_cluster="tenant", **fields)


def with_variable(name, value):
    return Installed(env=[*CONTAINER["env"], {"name": name, "value": value}])


DENIES = serves() | {
    "answer": CommandOutcome(error=CommandFailed("etcdctl", 1, "etcdserver: user name is empty"))
}
WITH_LOGIN = with_variable("ETCDCTL_USER", "root:secret")
WITH_LIMIT = Installed(resources={"limits": {"memory": "64Mi"}})
NO_SPACE = MajorityView(alarms=[Alarm(member_id="a0", alarm="NOSPACE")])
OLD_URL = MajorityView([Member(id="a0", name="etcd-0", peer_urls=["http://localhost:2380"])])
OBSERVED = {
    "healthy": Installed().observation(*[serves()] * 3),
    "damaged": Installed().observation(*[crashes(ex.DAMAGED)] * 3),
    "deletes its data": with_variable(VARIABLE, "yes").observation(*[crashes(ex.DAMAGED)] * 3),
    "out of memory": WITH_LIMIT.observation(*[crashes(reason="OOMKilled")] * 3),
    "full": Installed().observation(*[serves(db_size=2**31)] * 3, majority=NO_SPACE),
    "renamed": Installed().observation(serves(), majority=OLD_URL),
    "denies": Installed().observation(*[DENIES] * 3),
    "logs in": WITH_LOGIN.observation(*[serves()] * 3),
    "led from outside": WITH_LOGIN.observation(*[serves(leader_id="ff")] * 3),
}
SETTINGS = Settings()


def options_for(state, asked, settings=SETTINGS):
    return options_of(OBSERVED[state], assess(OBSERVED[state]), request(**asked), settings)


@pytest.mark.parametrize(
    ("state", "asked", "procedure", "is_refused"),
    [
        ("healthy", {}, "restore", True),
        ("healthy", {"action": "undo"}, "undo", False),
        ("healthy", {"action": "delete_old_data"}, "delete_old_data", False),
        ("damaged", {}, "restore", False),
        ("damaged", {"action": "delete_old_data"}, "delete_old_data", True),
        ("out of memory", {}, "change_template", False),
        ("full", {}, "free_space", False),
        ("full", {"source": "etcd-0"}, "restore", False),
        ("renamed", {}, "update_peer_urls", False),
        ("renamed", {"from_snapshot": "backup.db"}, "restore", False),
        ("denies", {}, "change_template", False),
        ("denies", {"source": "etcd-0"}, "restore", True),
        ("logs in", {}, "set_password", False),
    ],
)
def test_procedure_for_an_observation_and_a_request(state, asked, procedure, is_refused):
    choice = choose(options_for(state, asked))
    assert (choice.procedure, any_refusal(choice.checks)) == (procedure, is_refused)


@pytest.mark.parametrize(
    ("state", "action", "is_suspended"),
    [
        ("deletes its data", "restore", True),
        ("deletes its data", "undo", False),
        ("damaged", "restore", False),
    ],
)
def test_only_a_restore_suspends_the_option_that_deletes_data(state, action, is_suspended):
    assert bool(options_for(state, {"action": action}).suspension) is is_suspended


def test_recovery_is_refused_if_two_secrets_may_have_the_password():
    settings = Settings(client_secret="one/password,other/password")
    assert [check.name for check in choose(options_for("denies", {}, settings)).checks] == ["root's password"]


@pytest.mark.parametrize(("state", "is_option"), [("logs in", True), ("led from outside", False)])
def test_no_password_is_set_through_a_leader_outside(state, is_option):
    diagnosis = EtcdDiagnosis(cure=Cure.UNKNOWN, summary="")
    assert bool(options_of(OBSERVED[state], diagnosis, request(), SETTINGS).password_change) is is_option


def test_advised_repair_is_examined_as_root_if_members_deny_their_status():
    observed = WITH_LIMIT.observation(DENIES, DENIES, crashes(reason="OOMKilled"))
    diagnosis = assess(OBSERVED["out of memory"]).model_copy(update={"cure": Cure.UNKNOWN})
    options = options_of(observed, diagnosis, request(), SETTINGS)
    assert options.repair
    assert choose(options) == AS_ROOT


@pytest.mark.parametrize(
    ("state", "found", "is_replacing", "may_add"),
    [
        ("healthy", {}, False, True),
        ("healthy", {}, True, False),
        ("healthy", {"cluster_cause": ClusterCause.MEMBERS_LEFT}, True, True),
        ("healthy", {"root_cause": RootCause.RENAMED}, False, False),
        ("led from outside", {"cluster_cause": ClusterCause.MEMBERS_LEFT}, False, False),
    ],
)
def test_when_members_may_be_added(state, found, is_replacing, may_add):
    diagnosis = EtcdDiagnosis(cure=Cure.REPAIR, summary="", **found)
    assert may_add_members(OBSERVED[state], diagnosis, is_replacing=is_replacing) is may_add


def with_first_member(planned, **fields):
    return planned.with_members([planned.members[0].model_copy(update=fields)])


def assert_is(chosen, procedure, **fields):
    """A worker of an earlier release drops the stored procedure, and has to derive the same one from the fields."""
    assert dict(chosen) == dict(target(procedure=procedure, **fields))
    assert target(**fields).procedure is procedure


@pytest.mark.parametrize(
    ("procedure", "part"),
    [
        (Procedure.RESTORE, {}),
        (Procedure.UPDATE_PEER_URLS, {"renaming": RENAMING}),
        (Procedure.ADD_MEMBERS, {"addition": ADDITION}),
        (Procedure.SET_PASSWORD, {"password_change": PASSWORD}),
    ],
)
def test_the_target_stores_the_choice(procedure, part):
    chosen = with_choice(target(), Selection(procedure, suspension=SUSPENSION, **part))
    assert_is(chosen, procedure, repair=SUSPENSION, **part)


def test_members_without_claims_are_restored_and_not_added():
    planned = with_first_member(target(), volume=EmptyDir(name="data"))
    chosen = with_choice(planned, Selection(Procedure.ADD_MEMBERS, addition=ADDITION))
    assert_is(chosen, Procedure.RESTORE, members=planned.members)


@pytest.mark.parametrize(
    ("repair", "procedure"),
    [(None, Procedure.RESTORE), (SUSPENSION, Procedure.RESTORE), (REPAIR, Procedure.CHANGE_TEMPLATE)],
)
def test_newer_data_turns_an_addition_into_a_restore_but_never_a_repair(repair, procedure):
    assert_is(without_addition(target(addition=ADDITION, repair=repair)), procedure, repair=repair)


def test_password_that_works_leaves_a_restore():
    assert_is(without_password_change(target(password_change=PASSWORD)), Procedure.RESTORE)


@pytest.mark.parametrize(
    ("repair", "procedure"), [(REPAIR, Procedure.CHANGE_TEMPLATE), (SPACE, Procedure.FREE_SPACE)]
)
@pytest.mark.parametrize("before", [{}, {"password_change": PASSWORD}, {"repair": UNEXAMINED}])
def test_a_repair_replaces_the_earlier_choice_and_stops_no_client(before, repair, procedure):
    assert_is(with_repair(target(clients=CLIENTS, **before), repair), procedure, repair=repair)


def test_start_of_held_back_pods_keeps_nothing_of_the_restore():
    held_back = HeldBack(pods=["etcd-1"], awaited="etcd-0", sound=["etcd-1", "etcd-2"])
    restore = target(source=copy(1, 5), loss=Loss(writes=1), clients=CLIENTS, is_provisional=True)
    assert_is(with_held_back_pods(restore, held_back), Procedure.START_PODS, held_back=held_back)


@pytest.mark.parametrize("furthest", [Phase.STARTING, Phase.VERIFYING, Phase.RESTORING])
def test_unfinished_restore_can_be_undone_after_its_switch(furthest):
    restore = with_first_member(target(), lost_node=LostNode(name="node-1"))
    assert_is(undo_of_unfinished(restore, furthest, request(action="undo")), Procedure.UNDO, action="undo")


@pytest.mark.parametrize(
    ("unfinished", "furthest", "asked"),
    [
        ("restore", Phase.STOPPING, "undo"),
        ("restore", Phase.SWITCHING, "undo"),
        ("restore", Phase.STARTING, "restore"),
        ("undo", Phase.STARTING, "undo"),
    ],
)
def test_no_other_unfinished_recovery_becomes_an_undo(unfinished, furthest, asked):
    assert undo_of_unfinished(target(action=unfinished), furthest, request(action=asked)) is None
