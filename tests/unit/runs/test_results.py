"""A result has one next action, begins with whether etcd takes writes, and is honest about what stays."""

import pytest

from replace_etcd.models import account
from replace_etcd.models.account import account_of
from replace_etcd.models.ending import Restoration
from replace_etcd.models.failure import Failure
from replace_etcd.models.notice import event_in_words
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import EtcdNow, Outcome
from replace_etcd.models.situation import Situation
from replace_etcd.runs.situations import after, held, with_health
from tests.support.remedies.form import faults_of


def test_hold_has_one_action_then_the_retry_once_then_the_alternatives():
    failure = Failure(cause="it is cordoned", remedies=[Remedy.of("uncordon the node").then_start_again()])
    sent = held(failure, ["nothing changes"], ["if the node is lost, abort"]).model_dump_json()
    question = Situation.model_validate_json(sent)
    remedy = account_of(question).remedy
    assert remedy.advice.lines("next: ") == [
        "next: uncordon the node.",
        "Then resolve retry.",
        "If the node is lost, abort.",
    ]
    assert (len(question.remedy), faults_of(remedy)) == (3, [])


@pytest.mark.parametrize(
    ("restoration", "words"),
    [
        (Restoration("everything is restored"), "rolled back"),
        (Restoration("everything is restored", [Failure(cause="the change stays")]), "not finished"),
        (Restoration("the history was discarded", is_partial=True), "not finished"),
    ],
)
def test_run_is_called_rolled_back_only_if_nothing_stays(restoration, words):
    assert event_in_words(Outcome.ROLLED_BACK, "", after("it failed", restoration)) == words


@pytest.mark.parametrize(
    ("errors", "first"),
    [
        ([], account.POSSIBLE),
        (["memberID:1 alarm:NOSPACE "], "etcd refuses writes, because of the alarm NOSPACE"),
        (["something new"], account.UNKNOWN),
    ],
)
def test_state_begins_with_whether_etcd_takes_writes(errors, first):
    etcd = EtcdNow(voters=3, healthy=3, writes=account.by_errors(errors))
    assert with_health(Situation(), etcd, None).lines_of_state() == [first, str(etcd)]
