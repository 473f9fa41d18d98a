"""A member that has recovered is recognised by values, whatever the texts say."""

from datetime import UTC, datetime

from replace_etcd.models.failed_replicas import FailedReplica, FailedReplicasResult
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check
from replace_etcd.models.result import Outcome, Step

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_check_is_good_news_only_if_it_is_marked():
    marked = Check.needless("silent", "it answers", "in other words")
    assert Check.model_validate_json(marked.model_dump_json()).is_good_news
    assert not Check.refuse("silent", "it answers", "in other words").is_good_news


def test_step_names_the_member_of_its_failure():
    failure = Failure(cause="in other words", recovered_member="etcd-1")
    step = Step(name="a", started_at=NOW, finished_at=NOW, attempts=0, error=str(failure))
    assert step.recovery_news == ""
    assert step.model_copy(update={"failure": failure}).recovery_news == "etcd-1 has recovered by itself"


def test_replica_among_many_names_the_changes_that_are_left():
    row = FailedReplica(user_cluster="a", stateful_set="etcd", replica="etcd-1")
    row.recover("in other words", NOW, [Failure(cause="node-1 stays cordoned")])
    assert row.as_step().recovery_news == (
        "etcd-1 has recovered, and needs no replacement;"
        " the changes of this run are rolled back, but: node-1 stays cordoned"
    )


def test_run_of_many_replicas_is_good_news_only_if_it_is_marked():
    result = FailedReplicasResult(outcome=Outcome.REFUSED, reason="in other words")
    assert result.recovery_news == ""
    marked = result.model_copy(update={"is_good_news": True})
    assert marked.recovery_news == "nothing is to be replaced: in other words"
