"""A plan fits on one screen, no output breaks a command, and a member that has recovered is good news."""

import io
import re
from datetime import UTC, datetime

import pytest
from rich.console import Console

from replace_etcd.cli import invocation
from replace_etcd.cli.render import text
from replace_etcd.cli.render.plan import print_next_start, print_plan
from replace_etcd.cli.render.progress import Narrator, ProgressView
from replace_etcd.cli.render.replacements import print_ending, print_failed_replicas, print_steps
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.models.data_volume import EmptyDir, HostPath
from replace_etcd.models.ending import Refusal
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failed_replicas import NONE_FOUND, FailedReplica, FailedReplicasResult
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import in_words
from replace_etcd.models.overview import changes_of
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import NOTHING_TO_REPLACE, TAKE_SNAPSHOT, Check, DrainedPod, Resume, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome, Progress, ReplacementResult, Snapshot, Step
from replace_etcd.models.situation import Situation
from replace_etcd.replacement.preflight.actions import with_new_volume
from replace_etcd.replacement.preflight.facts import Manifest
from replace_etcd.replacement.preflight.procedures.in_place import PlannedInPlace
from replace_etcd.runs.situations import ANOTHER_PROBLEM, after
from replace_etcd.runs.web_ui import refusal
from replace_etcd.temporal.replacements import AttemptStatus, Ending
from tests.support.scripted.script import PLAN, TARGET
from tests.unit.diagnosis.installed import Installed, serves
from tests.unit.diagnosis.observations import observation

NOW = datetime(2026, 1, 1, tzinfo=UTC)
COMMAND = """kubectl -n a patch statefulset kube-etcd -p '{"a":"b; c [d] :smile:"}' --to=$(echo $(date) x)"""
REMEDY = Remedy(sentence="repair the template", commands=[COMMAND], afterwards="then start again")
REPORT = Failure(cause="the flag is missing", remedies=[REMEDY])
REFUSAL = Check.of("template", Verdict.REFUSE, "the flag is missing", REMEDY)
REFUSED = PLAN.model_copy(update={"target": None, "checks": [REFUSAL]})
PASSED = [Check.of(f"check {number}", Verdict.OK, "fine") for number in range(55)]


@pytest.fixture(autouse=True)
def typed():
    invocation.begin(invocation.PROGRAM, ["plan", "--user-cluster", "a"])
    yield
    invocation.begin(invocation.PROGRAM, [])


def shown(show, *arguments, width=80, terminal=True, **options):
    """The lines that reach the terminal, without its control sequences."""
    file = io.StringIO()
    show(Console(file=file, width=width, force_terminal=terminal, _environ={}), *arguments, **options)
    return re.sub(r"\x1b\[[\d;?]*[a-zA-Z]", "", file.getvalue()).splitlines()


def ending(outcome, reason="", **fields):
    return Ending(
        outcome, reason, ReplacementResult(outcome=outcome, user_cluster="a", reason=reason, **fields)
    )


def step(**fields):
    return Step(name="a_step", started_at=NOW, finished_at=NOW, attempts=1, **fields)


def watch(console, *states, attempt=None):
    with ProgressView(Narrator(console), workflow_id="replace-etcd.a") as view:
        for state in states:
            view.update(state, attempt)


@pytest.mark.parametrize("terminal", [False, True])
def test_plan_is_one_screen_however_many_checks_pass_and_pods_are_evicted(terminal):
    plan = PLAN.model_copy(
        update={
            "diagnosis": EtcdDiagnosis(cure=Cure.REPLACE, summary=f"kube-etcd-1 crashes{', again' * 15}"),
            "checks": [Check.of("version", Verdict.WARN, "etcd is old", "upgrade it"), *PASSED],
            "actions": [TAKE_SNAPSHOT, "uncordon node-2"],
            "drained": [DrainedPod(namespace="b", name=f"pod-{n}", uid="u", evict=True) for n in range(100)],
        }
    )
    lines = shown(print_plan, plan, terminal=terminal)
    assert len(lines) <= 12
    assert max(map(len, lines)) <= 80
    assert lines[0].startswith("kube-etcd-1 crashes")
    assert lines[-3:] == [
        "warn  version: etcd is old",
        "      Upgrade it.",
        "ok    55 checks passed; --verbose shows every check and step",
    ]
    verbose = "\n".join(shown(print_plan, plan, terminal=terminal, verbose=True))
    for words in ("check 54", "2. uncordon node-2", "b/pod-99", "warn  version"):
        assert words in verbose


def test_last_screen_names_the_warnings_that_have_left_it():
    warnings = [Check.of(f"w{number}", Verdict.WARN, "long " * 40) for number in range(9)]
    last = "\n".join(shown(print_plan, PLAN.model_copy(update={"checks": warnings}))[-4:])
    assert "9 in all, see above: w0; w1; w2" in last


@pytest.mark.parametrize(
    ("target", "resume", "said", "not_said"),
    [
        (
            {},
            None,
            "evict pod user-cluster-1/kube-etcd-1.*remove member b1.*claim data-kube-etcd-1",
            "snapshot",
        ),
        ({"is_reconciled": True}, None, "delete pod .*restore: node node-2", "StatefulSet|Budget"),
        ({"pod_volume": HostPath(path="/etcd")}, None, "remove member.*delete pod.*hostPath /etcd", "claim"),
        ({"pod_volume": EmptyDir(name="data")}, None, "discard emptyDir data", "wipe"),
        ({"volume_to_leave": "pv-1"}, None, "delete claim data-kube-etcd-1, and keep its \\w+ pv-1", "wipe"),
        ({"is_removed": True}, Phase.CLEANING, "wipe", "remove"),
        ({"is_removed": True}, Phase.ADDING, "add kube-etcd-1", "remove|wipe|evict"),
    ],
)
def test_changes_name_the_objects_of_each_shape(target, resume, said, not_said):
    update = {"target": TARGET.model_copy(update=target), "resume": resume and Resume(step=resume, why="")}
    changes = "; ".join(changes_of(PLAN.model_copy(update=update)))
    assert re.search(said, changes)
    assert not re.search(not_said, changes)


HELD = Progress(phase=Phase.HELD, waiting_for="resolve", situation=Situation.of(REPORT), choices=["abort"])
AS_REFUSED = after(Refusal.by([REFUSAL]))
RUNNING = Progress(phase=Phase.REJOINING, current="wait_for_voter", current_since=NOW)


@pytest.mark.parametrize(
    "show",
    [
        lambda console: print_ending(
            console, ending(Outcome.REFUSED, "no", plan=REFUSED, situation=AS_REFUSED)
        ),
        lambda console: print_ending(console, ending(Outcome.ROLLED_BACK, situation=AS_REFUSED)),
        lambda console: print_ending(console, ending(Outcome.REPLACED, leftovers=[REPORT])),
        lambda console: watch(console, HELD.model_copy(update={"steps": [step(failure=REPORT)]})),
        lambda console: watch(
            console, RUNNING, RUNNING, attempt=AttemptStatus(1, words=str(REPORT), report=REPORT)
        ),
    ],
)
def test_command_is_copied_whole_from_a_narrow_terminal(show):
    assert {line.strip() for line in shown(show, width=30) if "kubectl" in line} == {COMMAND}


def test_command_in_a_sentence_is_not_wrapped():
    lines = shown(
        text.print_prose, "to see more of it, run `replace-etcd plan --user-cluster a` again", width=30
    )
    assert "`replace-etcd plan --user-cluster a`" in lines


def test_truncated_command_is_not_printed():
    row = FailedReplica(user_cluster="a", stateful_set="etcd")
    why = Failure(cause="x" * 240, remedies=[REMEDY])
    row.end(Outcome.REFUSED, why, NOW)
    lines = [*shown(print_failed_replicas, [row]), *shown(print_steps, [row.as_step()])]
    assert "kubectl" not in "".join(lines)
    assert "  replace-etcd plan --user-cluster a" in lines


@pytest.mark.parametrize(
    ("program", "words", "expected"),
    [
        (invocation.PROGRAM, "plan --user-cluster plan", "start --user-cluster plan"),
        (invocation.PROGRAM, "start a --dry-run --local", "start a --local"),
        (invocation.KUBECTL, "--context plan --local -n a plan", "start --context plan --local -n a"),
    ],
)
def test_next_start_is_the_typed_command(program, words, expected):
    invocation.begin(program, [*words.split(), "--drain", "node"])
    lines = shown(print_next_start, [Check.of("drain", Verdict.OK, "recommended: --drain replica")], width=30)
    commands = [line for line in lines if line.startswith("  ")]
    assert commands == [f"  {program} {expected} --drain {mode}" for mode in ("node", "replica")]


def test_answered_question_is_closed():
    lines = shown(watch, HELD, HELD, RUNNING, RUNNING, terminal=False)
    assert sum("no longer held" in line for line in lines) == 1


def test_objects_are_described_without_the_notation_of_python():
    fields = {"a": {"b": ["x", {"c": True}], "d": None}, "e": {}}
    assert in_words(fields) == "a.b: x; c: true, a.d: null"


@pytest.mark.parametrize("remedy", [NOTHING_TO_REPLACE, "the member has recovered: nothing to replace"])
def test_plan_for_a_recovered_member_is_good_news(remedy):
    check = Check.needless("silent", "it answers", remedy)
    plan = REFUSED.model_copy(update={"checks": [check]})
    assert shown(print_ending, ending(Outcome.REFUSED, refusal(plan), plan=plan)) == [remedy]
    both = plan.model_copy(update={"checks": [*plan.checks, REFUSAL]})
    assert shown(print_ending, ending(Outcome.REFUSED, refusal(both), plan=both))[-1].startswith("refused")


def test_rollback_for_a_recovered_member_is_good_news():
    steps = [step(failure=Failure(cause="it answers again", recovered_member="kube-etcd-1"))]
    lines = shown(print_steps, steps) + shown(print_ending, ending(Outcome.ROLLED_BACK, "why", steps=steps))
    assert lines[0].startswith("done")
    assert (
        lines[1]
        == "kube-etcd-1 has recovered by itself, so nothing was replaced; the changes of this run are rolled back"
    )


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [(Outcome.REPLACED, "2 recovered"), (Outcome.REFUSED, "2 recovered"), (Outcome.REFUSED, NONE_FOUND)],
)
def test_node_whose_members_have_recovered_is_good_news(outcome, reason):
    row = FailedReplica(user_cluster="a", stateful_set="etcd", replica="etcd-1")
    row.recover("it serves again; refused by the preflight", NOW)
    result = FailedReplicasResult(outcome=outcome, reason=reason, is_good_news=True)
    lines = shown(print_failed_replicas, [row]) + shown(print_steps, [row.as_step()])
    assert ["etcd-1 has recovered" in line and "refused" not in line for line in lines] == [True, True]
    assert shown(print_ending, Ending(outcome, reason, result)) == [f"nothing is to be replaced: {reason}"]


@pytest.mark.parametrize(
    "evidence",
    [
        lambda diagnosis: diagnosis.summary,
        lambda diagnosis: [*map(str, diagnosis.failed)],
        lambda diagnosis: f"etcd is not whole. {diagnosis.summary}",
    ],
)
@pytest.mark.parametrize("fates", [("damaged",) * 3, ("healthy", "damaged", "healthy")])
def test_refusal_states_a_cause_once(fates, evidence):
    diagnosis = assess(observation(fates))
    check = Check.refuse("cause of the failure", evidence(diagnosis), REMEDY)
    plan = REFUSED.model_copy(update={"diagnosis": diagnosis, "checks": [check]})
    output = " ".join(shown(print_plan, plan, width=300))
    assert (output.count("is damaged"), output.count(diagnosis.state), COMMAND in output) == (1, 1, True)
    assert ("etcd is not whole." in output) == ("etcd is not whole." in check.evidence)


@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_result_says_what_was_done_before_what_else_is_wrong(is_of_earlier_release):
    problem = Failure(cause="etcd-1 does not start", remedies=[REMEDY]).prefixed(ANOTHER_PROBLEM)
    situation = after(problem) if is_of_earlier_release else after("", problem)
    snapshot = Snapshot(host="worker", path="/a.db", size=1, sha256="0", revision=5)
    members = {"replica": "etcd-2", "old_member_id": "a", "new_member_id": "b"}
    lines = shown(print_ending, ending(Outcome.REPLACED, situation=situation, snapshot=snapshot, **members))
    assert lines[:4] == [
        "replaced: etcd-2: member a was replaced by b",
        "the snapshot from before the removal is /a.db on worker",
        "another problem: etcd-1 does not start",
        "next: repair the template:",
    ]


def test_result_names_the_new_member_of_a_pod_that_had_none():
    result = ending(Outcome.REPLACED, situation=after(""), replica="etcd-2", new_member_id="b")
    assert shown(print_ending, result) == ["replaced: etcd-2: member b was added"]


@pytest.mark.parametrize(("strategy", "lines"), [("RollingUpdate", 1), ("OnDelete", 0)])
def test_danger_of_a_new_rollout_is_one_line_of_the_plan_and_no_warning(strategy, lines):
    stateful_set = Installed().observation(serves(), serves(), serves()).stateful_set
    stateful_set["spec"]["updateStrategy"] = {"type": strategy}
    checks = PlannedInPlace().check_managers(Manifest(stateful_set, "etcd"))
    output = shown(print_plan, PLAN.model_copy(update={"checks": checks}))
    assert [line for line in output if "upgrade" in line or line.startswith("warn")] == lines * [
        "will  not block rollouts, so do not upgrade, restart or sync kube-etcd now"
    ]


@pytest.mark.parametrize("is_removed", [False, True])
def test_no_leadership_is_moved_away_from_a_member_that_does_not_exist(is_removed):
    move = {"volume_to_leave": "pv", "node_ready": True, "moves_on_request": True, "is_removed": is_removed}
    target = TARGET.model_copy(update=move)
    for lines in (changes_of(PLAN.model_copy(update={"target": target})), with_new_volume(target)):
        assert ("leadership" in str(lines)) is not is_removed
