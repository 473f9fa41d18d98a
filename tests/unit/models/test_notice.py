"""A notice says how etcd is, then what has happened, then what is left to do."""

from datetime import UTC, datetime, timedelta

from replace_etcd.models.notice import Notice, WaitReason, paragraphs, sentence
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome
from replace_etcd.models.situation import Situation

AT = datetime(2026, 3, 1, 3, tzinfo=UTC)
RECOVERED = Notice(
    key="1",
    event="recovered",
    at=AT,
    workflow_id="recover-etcd.milvus",
    run_id="run-1",
    user_cluster="milvus",
    action="restore",
    diagnosis="the quorum is lost",
    commands=["replace-etcd status run-1"],
    situation=Situation(
        state="3 of 3 voters are healthy",
        seen_at=AT,
        cause="nothing is lost",
        stays=["the old data is kept"],
        remedy=[Remedy(sentence="restart the clients", commands=["kubectl rollout restart deploy/a"])],
    ),
)


def test_notice_leads_with_the_present_and_omits_the_old_diagnosis():
    assert paragraphs(RECOVERED).splitlines() == [
        "milvus: 3 of 3 voters are healthy",
        "the recovery of milvus: recovered: nothing is lost",
        "the old data is kept",
        "Next: restart the clients:",
        "kubectl rollout restart deploy/a",
        "replace-etcd status run-1",
    ]
    assert sentence(RECOVERED).startswith("milvus: 3 of 3 voters are healthy. the recovery of")


def test_state_that_is_no_longer_current_has_its_time():
    late = RECOVERED.model_copy(update={"at": AT + timedelta(hours=5)})
    assert "healthy (as of 2026-03-01 03:00 UTC)" in sentence(late)


def test_declined_run_has_not_asked_etcd_again():
    declined = RECOVERED.model_copy(update={"event": Outcome.DECLINED})
    assert "healthy (as of 2026-03-01 03:00 UTC)" in sentence(declined)


def test_notice_of_an_earlier_release_has_its_reason():
    old = RECOVERED.model_copy(update={"situation": None, "reason": "why", "action": "undo"})
    assert sentence(old) == "the undoing of the recovery of milvus: undone: why"


def test_request_for_approval_names_the_requester_and_the_reason_before_the_answers():
    asked = {"event": WaitReason.WAITING_FOR_APPROVAL, "requested_by": "ann", "choices": ["approve"]}
    text = paragraphs(RECOVERED.model_copy(update=asked | {"requested_because": "disk lost\nsee INC-7"}))
    assert "Requested by ann\nReason: disk lost; see INC-7\nPossible answers: approve" in text


def test_chat_has_each_cause_and_its_evidence_on_a_line_and_a_pager_has_one_sentence():
    lines = ["Each of a and b crashes.", "`walpb: crc mismatch`", "The quorum is lost."]
    told = Situation(state="a crashes. b crashes. The quorum is lost.", state_lines=lines, cause="no quorum")
    refused = RECOVERED.model_copy(update={"event": Outcome.REFUSED, "situation": told})
    assert paragraphs(refused).splitlines()[:4] == [
        f"milvus: {lines[0]}",
        *lines[1:],
        "the recovery of milvus: refused: no quorum",
    ]
    assert sentence(refused).startswith("milvus: a crashes. b crashes.")


def test_repair_is_called_a_repair():
    assert "the repair of milvus: repaired" in sentence(
        RECOVERED.model_copy(update={"procedure": "free-space"})
    )
