"""`/etcd-clusters`: the health of every etcd as a page; and the recent surveys that the first page shows."""

import asyncio
import hashlib
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Annotated

from fastapi import APIRouter, Query, Request, Response

from replace_etcd.api import idempotent_start
from replace_etcd.api.authentication import Reader, Starter
from replace_etcd.api.etcd_cluster_routes import SurveyQuery, survey
from replace_etcd.api.problems import Problem, unexpected
from replace_etcd.api.services import InjectedServices, Services, temporal_errors
from replace_etcd.api.site import listed_runs
from replace_etcd.api.site.forms import SessionForm, validated, why_of
from replace_etcd.api.site.render import page, redirect
from replace_etcd.audit.views import ReplacementView
from replace_etcd.models.in_words import counted
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.survey import NOT_COMPARED, ONLY_READY, Survey
from replace_etcd.temporal import worker_queries

REUSE_SECONDS = 60.0
REUSE_ERROR_SECONDS = 5.0
OUTDATED_SECONDS = 300.0
WAIT_SECONDS = 2.0
NAMES_OF_ETCD = ("user_cluster", "stateful_set")
router = APIRouter()


@router.get("/etcd-clusters")
async def survey_page(
    request: Request, services: InjectedServices, _caller: Reader, query: Annotated[SurveyQuery, Query()]
) -> Response:
    """Run a survey and show it. If no admin cluster is requested and there is no default, the first is surveyed."""
    chosen = services.of(
        query.admin_cluster or services.admin_cluster or next(iter(services.task_queues), None)
    )
    surveyed = await survey(chosen, query)
    async with temporal_errors():
        by_etcd = await listed_runs.by_etcd(chosen, await listed_runs.running_in(chosen))
    return page(
        request,
        "etcd_clusters.html",
        survey=surveyed,
        open_runs=by_etcd,
        admin_cluster=chosen.admin_cluster,
        admin_clusters=services.task_queues,
    )


@router.post("/etcd-clusters/plan")
async def make_plan(
    request: Request, services: InjectedServices, caller: Starter, form: SessionForm
) -> Response:
    """Make a plan for an etcd that no alert has reported, and lead to its page. A repeated form makes no other."""
    named = {name: form.get(name) for name in NAMES_OF_ETCD} | why_of(form)
    may_move = services.settings.alert_new_volume
    fields = named | {"dry_run": True, "new_volume": may_move, "only_if_failed": may_move}
    plan = validated(ReplacementRequest, **fields)
    chosen = services.of(form.get("admin_cluster"))
    key = None
    if surveyed_at := form.get("surveyed_at"):
        shown = hashlib.sha256(f"{surveyed_at} {plan.model_dump_json()}".encode()).hexdigest()
        key = idempotent_start.key_of(plan, caller, f"page/{shown}", chosen.admin_cluster)
    started = await idempotent_start.start(chosen, plan, caller, key)
    return redirect(request, f"/replacements/{started.run_id}")


@router.post("/etcd-clusters/repair")
async def plan_repair(
    request: Request, services: InjectedServices, caller: Starter, form: SessionForm
) -> Response:
    """Start a repair, which waits for the approval of its plan. Everybody who presses the button gets the same run."""
    repair = validated(RecoveryRequest, **{name: form.get(name) for name in NAMES_OF_ETCD}, **why_of(form))
    try:
        started = await idempotent_start.start(services.of(form.get("admin_cluster")), repair, caller, None)
    except idempotent_start.AlreadyRunningProblem as problem:
        if not (running := problem.more["replacement"]):
            raise
        return redirect(request, f"/replacements/{running}")
    return redirect(request, f"/replacements/{started.run_id}")


@dataclass(frozen=True)
class Health:
    """The etcds of one admin cluster that are not healthy, or why that is unknown; neither while the survey runs."""

    admin_cluster: str
    survey: Survey | None = None
    problem: str = ""
    after: frozenset[str] = frozenset()
    """The ids of the runs that had ended when the survey began."""
    outdated: frozenset[str] = frozenset()
    """The namespaces in which a run has ended since then."""

    @property
    def counts(self) -> str:
        """How many etcds are in each state, such as "Not healthy: 1 of 9 etcd clusters. Healthy: 8"."""
        if self.survey is None:
            return ""
        numbers = {
            "Not healthy": len(self.survey.etcds),
            "Healthy": self.survey.healthy,
            NOT_COMPARED: self.survey.not_compared,
            ONLY_READY: self.survey.not_examined,
        }
        first, *others = [f"{state}: {number}" for state, number in numbers.items() if number] or [
            "Failed: 0"
        ]
        return ". ".join([f"{first} of {counted(self.survey.seen, 'etcd cluster')}", *others])


class RecentSurveys:
    """Keeps the last survey of each admin cluster.

    A survey may take a minute, and reads every etcd. So the first page neither waits for it, nor starts one each time
    that it refreshes, unless a run has ended since the last survey.
    """

    def __init__(self) -> None:
        self._running: dict[str, asyncio.Task[None]] = {}
        self._ended: dict[str, tuple[float, Health]] = {}

    async def of(self, services: Services, recent: Sequence[ReplacementView] = ()) -> Health:
        """The health of one admin cluster, as far as it is known within `WAIT_SECONDS`."""
        name = services.admin_cluster
        ended = {run.run_id: run.user_cluster for run in recent if run.outcome and run.admin_cluster == name}
        age, known = self._last(name)
        if age > (REUSE_SECONDS if known.survey else REUSE_ERROR_SECONDS) or ended.keys() - known.after:
            if name not in self._running or self._running[name].done():
                self._running[name] = asyncio.create_task(self._survey(services, frozenset(ended)))
            for done in (await asyncio.wait([self._running[name]], timeout=WAIT_SECONDS))[0]:
                done.result()
            age, known = self._last(name)
        outdated = frozenset(ended[run_id] for run_id in ended.keys() - known.after)
        return replace(known, outdated=outdated) if age < OUTDATED_SECONDS else Health(name)

    def _last(self, name: str) -> tuple[float, Health]:
        at, known = self._ended.get(name, (float("-inf"), Health(name)))
        return time.monotonic() - at, known

    async def _survey(self, services: Services, after: frozenset[str]) -> None:
        name = services.admin_cluster
        try:
            seconds = worker_queries.TIMEOUT.total_seconds()
            async with asyncio.timeout(2 * seconds):
                found = Health(name, await survey(services, SurveyQuery(failed=True), seconds))
        except Problem as problem:
            found = Health(name, problem=problem.detail)
        except TimeoutError:
            found = Health(name, problem="Temporal does not answer")
        except Exception as error:  # usually no request waits for this task any more
            found = Health(name, problem=unexpected(error).detail)
        self._ended[name] = (time.monotonic(), replace(found, after=after))
