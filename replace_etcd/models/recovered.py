"""Recognises a member that has recovered by itself, which is good news although the run is refused or rolled back.

Outcomes and reasons are public and stored, so the news is read from their texts. No I/O.
"""

import re

from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.failed_replicas import NONE_FOUND, Stage
from replace_etcd.models.plan import NOTHING_TO_REPLACE, Check, Plan
from replace_etcd.models.result import Outcome, ReplacementResult, Step

_ANSWERS_AGAIN = re.compile(r"member (\S+) \(\w*\) answers again")
_ALL_RECOVERED = re.compile(rf"\d+ {Stage.RECOVERED}")
_LEFT = "everything is restored, but: "


def is_good_news(check: Check) -> bool:
    """Whether a check refuses because the member answers."""
    return check.way_out.startswith((NOTHING_TO_REPLACE, "the member has recovered"))


def needs_no_replacement(plan: Plan) -> bool:
    """Whether the plan is refused only because every member answers."""
    agrees = plan.diagnosis is None or plan.diagnosis.cure in (Cure.NONE_NEEDED, Cure.WAIT)
    return agrees and bool(plan.refusals) and all(map(is_good_news, plan.refusals))


def news_of_step(step: Step) -> str:
    """Return the news if a step, or a replica among many, has ended because the member answers; else nothing."""
    if found := _ANSWERS_AGAIN.fullmatch(step.error):
        return f"{found[1]} has recovered by itself"
    replica, _, state = step.summary.rpartition(": ")
    if state == Stage.RECOVERED:
        _, but, left = step.note.partition(_LEFT)
        return f"{replica or 'the member'} has recovered, and needs no replacement{but and f'; {but}{left}'}"
    return ""


def news_of_result(result: ReplacementResult) -> str:
    """Return the news if a run has ended without a replacement because none is needed; else nothing."""
    if result.reason == NONE_FOUND:
        return f"nothing is to be replaced: {NONE_FOUND}"
    if _ALL_RECOVERED.fullmatch(result.reason):
        return f"nothing is to be replaced: {result.reason}"
    if result.outcome is not Outcome.ROLLED_BACK or not result.user_cluster:
        return ""
    news = next(filter(None, map(news_of_step, result.steps)), "")
    if not news and result.plan and needs_no_replacement(result.plan):
        news = f"{result.replica or 'the member'} has recovered by itself"
    restored = "these changes stay:" if result.left else "everything is restored"
    return news and f"{news}, so nothing was replaced; {restored}"
