"""How advice and a diagnosis are shown: each command can be pasted, and a quoted log stays text."""

import io
from datetime import UTC, datetime

import pytest
from markdown_it import MarkdownIt
from rich.console import Console

from replace_etcd.cli.render.plan import print_plan, print_plan_to_approve
from replace_etcd.cli.render.text import lines_of_remedy, print_lines
from replace_etcd.models.ending import Refusal
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.internal import without_internal_fields
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Plan, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Progress
from replace_etcd.runs.situations import as_reason, held
from replace_etcd.runs.web_ui import details

NOW = datetime(2026, 1, 1, tzinfo=UTC)
COMMANDS = [
    """kubectl -n a patch statefulset kube-etcd -p '{"command":["sh","-c","cd /; exec etcd [b] :smile: | tee"]}'""",
    'kubectl -n a rollout undo statefulset kube-etcd --to-revision="$(true; echo 1)"',
]
REMEDY = Remedy(sentence="change etcd's script", commands=COMMANDS, afterwards="then start again")
CHECK = Check.of("script", Verdict.REFUSE, "it is wrong; so is its flag", REMEDY)
LOG = ["\x1b[2J[red]panic[/red]", "```", "<img src=x> [here](https://example.test) *now*"]
DIAGNOSIS = EtcdDiagnosis(
    cure=Cure.REPLACE,
    summary=f"kube-etcd-1 crashes (`walpb: crc mismatch`): {' '.join(LOG)}",
    failed=[MemberDiagnosis(pod="kube-etcd-1", cause=Cause.UNKNOWN_ERROR, finding="crashes", log=LOG)],
)
PLAN = Plan(diagnosis=DIAGNOSIS, checks=[CHECK], actions=[], made_at=NOW)
TO_APPROVE = Progress(
    phase=Phase.WAITING_FOR_APPROVAL,
    waiting_for="approval",
    deadline=NOW,
    diagnosis=DIAGNOSIS,
    verdicts=[CHECK],
)


def printed(show, shown, *, terminal=False):
    file = io.StringIO()
    show(Console(file=file, width=50, force_terminal=terminal, color_system=None), shown)
    return [line.strip() for line in file.getvalue().strip().splitlines()]


def test_check_is_read_from_its_published_strings():
    assert Check.model_validate(without_internal_fields(CHECK.model_dump(mode="json"))) == CHECK


@pytest.mark.parametrize("failure", [Failure(cause="it is wrong", remedies=[REMEDY]), Refusal.by([CHECK])])
def test_a_hold_has_each_command_on_a_line_of_its_own(failure):
    lines = as_reason(held(failure, ["the member is removed"])).splitlines()
    start = lines.index("change etcd's script:")
    assert lines[start + 1 : start + 3] == COMMANDS


@pytest.mark.parametrize("terminal", [False, True])
@pytest.mark.parametrize(("show", "shown"), [(print_plan, PLAN), (print_plan_to_approve, TO_APPROVE)])
def test_a_plan_leads_with_the_diagnosis_and_wraps_no_command(show, shown, terminal):
    lines = printed(show, shown, terminal=terminal)
    assert lines[0].startswith("kube-etcd-1 crashes (`walpb: crc mismatch`)")
    assert [line for line in lines if line.startswith("|")] == [
        "| \\x1b[2J[red]panic[/red]",
        *(f"| {line}" for line in LOG[1:]),
    ]
    assert lines[-4:] == ["Change etcd's script:", *COMMANDS, "Then start again."]
    assert "\x1b" not in "".join(lines)


@pytest.mark.parametrize("terminal", [False, True])
def test_plan_without_a_diagnosis_leads_with_the_evidence_of_its_first_refusal(terminal):
    evidence = "the StatefulSet [b]kube-etcd[/b] has 2 replicas; a replacement needs at least 3"
    checks = [
        Check.of("image", Verdict.WARN, "the image has no shell"),
        Check.of("replicas", Verdict.REFUSE, evidence),
        CHECK,
    ]
    lines = printed(print_plan, Plan(checks=checks, actions=[], made_at=NOW), terminal=terminal)
    assert " ".join(lines[:2]) == evidence


def test_plan_without_a_diagnosis_or_a_refusal_leads_with_its_checks():
    plan = Plan(checks=[Check.of("image", Verdict.WARN, "the image has no shell")], actions=[], made_at=NOW)
    assert printed(print_plan, plan)[0].split()[:2] == ["warn", "image:"]


def test_advice_has_each_command_on_its_own_line():
    assert printed(print_lines, lines_of_remedy(REMEDY))[1:3] == COMMANDS


def test_the_page_leads_with_the_present_and_renders_no_log_as_markup():
    progress = TO_APPROVE.model_copy(
        update={"situation": held(Failure(cause=LOG[2], remedies=[REMEDY]), ["nothing stays"])}
    )
    page = details("replace-etcd.a", ReplacementRequest(user_cluster="a"), PLAN, progress)
    assert page.index("nothing stays") < page.index("kube-etcd-1 crashes (`walpb: crc mismatch`)")
    tokens = MarkdownIt().enable("table").parse(page)
    blocks = [token.content.splitlines() for token in tokens if token.type == "fence"]
    assert blocks == [COMMANDS, ["\\x1b[2J[red]panic[/red]", *LOG[1:]], COMMANDS]
    kinds = {child.type for token in tokens for child in token.children or []}
    assert not kinds & {"html_inline", "link_open", "image", "em_open"}
