"""Recognises a member that has recovered by itself, which is good news although the run is refused or rolled back.

No I/O. What releases up to 0.4.0 have stored lacks the internal fields, so `stored_news` reads the texts instead.
"""

from replace_etcd.models import stored_news
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.plan import Check, Plan
from replace_etcd.models.result import Outcome, ReplacementResult, Step, achieved_by_rollback


def is_good_news(check: Check) -> bool:
    """Whether a check refuses because the member answers."""
    return check.is_good_news if check.detailed_remedy else stored_news.is_good_news(check)


def needs_no_replacement(plan: Plan) -> bool:
    """Whether the plan is refused only because every member answers."""
    agrees = plan.diagnosis is None or plan.diagnosis.cure in (Cure.NONE_NEEDED, Cure.WAIT)
    return agrees and bool(plan.refusals) and all(map(is_good_news, plan.refusals))


def news_of_step(step: Step) -> str:
    """Return a message if a step, or a fleet's replica, has ended because the member answers; otherwise empty."""
    has_only_text = bool(step.error or step.note) and not (step.failure or step.excerpt)
    member = step.failure.recovered_member if step.failure else ""
    if has_only_text:
        member = stored_news.recovered_member(step.error)
    if member:
        return f"{member} has recovered by itself"
    return step.good_news or (stored_news.news_of_replica(step) if has_only_text else "")


def news_of_result(result: ReplacementResult) -> str:
    """Return a message if a run has ended because no replacement is needed; otherwise empty."""
    has_only_text = result.situation is None or result.situation.failure is None
    if result.is_good_news or (has_only_text and stored_news.has_none_to_replace(result)):
        return f"nothing is to be replaced: {result.reason}"
    if result.outcome is not Outcome.ROLLED_BACK or not result.user_cluster:
        return ""
    news = next(filter(None, map(news_of_step, result.steps)), "")
    if not news and result.plan and needs_no_replacement(result.plan):
        news = f"{result.replica or 'the member'} has recovered by itself"
    restored = (
        "these changes stay:" if result.left else achieved_by_rollback(result.etcd, is_anything_left=False)
    )
    return news and f"{news}, so nothing was replaced; {restored}"
