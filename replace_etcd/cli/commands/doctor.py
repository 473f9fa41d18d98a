"""`replace-etcd doctor`: checks Temporal, then asks a worker to check the admin cluster and its own settings."""

from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.cli import connection, invocation, options, requests
from replace_etcd.cli.console import new_console
from replace_etcd.cli.exits import Exit, async_command, print_message
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.plan import print_doctor_report
from replace_etcd.cli.render.text import print_lines
from replace_etcd.models.commands import ours
from replace_etcd.models.doctor import DoctorReport, DoctorRequest
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.temporal import replacements, requirements, service
from replace_etcd.temporal.worker_queries import NoAnswer, ask_worker
from replace_etcd.version import __version__


@options.with_temporal_options
@async_command()
async def doctor(*, user_cluster: options.UserCluster = None, as_json: options.AsJson = False) -> int:
    """Check the prerequisites of a replacement, from the worker's side too; changes nothing.

    Does Temporal have the namespace, the search attributes and updates? Does a worker
    poll? Can it reach the cluster? Are the permissions granted (with --user-cluster
    also in its namespace) and the settings complete? Only `drill` tries a replacement.
    Exit codes: 0 no check refuses, though there may be warnings; 1 no worker; 3 a check
    refuses.
    """
    request = requests.validated(DoctorRequest, {"user_cluster": user_cluster})
    task_queue = connection.task_queue()
    async with connection.connect() as client:
        namespace_checks = await requirements.check_namespace(client)
        if _refuses(namespace_checks):  # every other request would fail, too
            checks = [await requirements.check_server(client), *namespace_checks]
            _print(client, None, checks, as_json=as_json)
            return Exit.FAILED
        worker = await check_worker(client, task_queue)
        checks = [
            *await requirements.check_features(client),
            *namespace_checks,
            *([] if invocation.is_local() else [await _check_schedule(client)]),  # local mode has no janitor
            worker,
        ]
        report = None
        if worker.verdict is not Verdict.REFUSE:
            try:
                report = await _ask_worker(client, task_queue, request)
            except RPCError, NoAnswer:  # the checks of Temporal may name the cause
                _print(client, None, checks, as_json=as_json)
                raise
    checks += [*warn_of_other_release(report), *report.checks] if report else []
    if invocation.is_local() and report and not as_json:  # this command is the worker, so name none
        print_doctor_report(None, [check for check in checks if check is not worker])
    else:
        _print(client, report, checks, as_json=as_json)
    if report is None:
        print_message(replacements.no_worker(task_queue))
        return Exit.FAILED
    if _refuses(checks):
        return Exit.REFUSED
    if not as_json:
        drill = ours("drill", user_cluster=user_cluster or "NAMESPACE")
        print_lines(new_console(), ["doctor starts no Pod; to try whether a replacement would work:", drill])
    return Exit.OK


async def _ask_worker(client: Client, task_queue: str, request: DoctorRequest) -> DoctorReport:
    await connection.check_same_cluster(client, request.user_cluster)
    about = f" and {request.user_cluster}" if request.user_cluster else ""
    return await ask_worker(client, task_queue, request, DoctorReport, f"check the setup{about}")


def warn_of_other_release(report: DoctorReport) -> list[Check]:
    """Warn if the worker that has answered is of another release than this command."""
    if report.version == __version__:
        return []
    evidence = (
        f"the worker on {report.host} is release {report.version}, but this command is release {__version__}"
    )
    remedy = Remedy.of("run the same release as workers, API and command line")
    return [Check.warn("release", evidence, remedy)]


def _refuses(checks: list[Check]) -> bool:
    return any(check.verdict is Verdict.REFUSE for check in checks)


def _print(client: Client, report: DoctorReport | None, checks: list[Check], *, as_json: bool) -> None:
    if as_json:
        json_output.print_json(json_output.doctor_report(client, connection.task_queue(), report, checks))
    else:
        print_doctor_report(report, checks)


async def _check_schedule(client: Client) -> Check:
    """Check the Temporal Schedule that runs the janitor, which cleans up after interrupted replacements."""
    schedule_id = service.schedule_id(connection.settings().admin_cluster)
    name, schedule = "janitor", f"Schedule {schedule_id}"
    try:
        described = await client.get_schedule_handle(schedule_id).describe()
    except RPCError as error:
        is_missing = error.status is RPCStatusCode.NOT_FOUND
        problem = "does not exist" if is_missing else f"failed: {error.message.rstrip('.')}"
        by_worker = Remedy.of(
            "start a worker",
            why="a worker creates the Schedule, unless REPLACE_ETCD_JANITOR_INTERVAL_SECONDS is 0",
        )
        return Check.warn(name, f"{schedule} {problem}", requirements.remedy_to_enable(error) or by_worker)
    if described.schedule.state.paused:
        evidence = f"{schedule} is paused: {described.schedule.state.note or 'no reason given'}"
        resume = requirements.temporal_command(
            client, "schedule toggle", "--unpause", "--schedule-id", schedule_id
        )
        return Check.warn(name, evidence, Remedy.of("resume the Schedule", resume))
    runs = described.info.recent_actions
    last = f"last run at {runs[-1].started_at:%H:%M:%S} UTC" if runs else "no run yet"
    return Check.ok(name, f"{schedule}, {last}")


async def check_worker(client: Client, task_queue: str) -> Check:
    """Check that a worker polls the task queue."""
    if not await replacements.wait_for_worker(client, task_queue):
        evidence = f"no worker polls the task queue {task_queue}"
        otherwise = "if your worker polls another task queue, name that queue in REPLACE_ETCD_TASK_QUEUE"
        return Check.refuse(
            "worker", evidence, Remedy.of("start a worker", ours("worker")).otherwise(otherwise)
        )
    return Check.ok("worker", f"polls the task queue {task_queue}")
