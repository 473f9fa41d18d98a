"""`replace-etcd doctor`: checks Temporal, then asks a worker to check the admin cluster and its own settings."""

from temporalio.api.operatorservice.v1 import ListSearchAttributesRequest
from temporalio.api.workflowservice.v1 import GetSystemInfoRequest
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.cli import connection, invocation, options, requests
from replace_etcd.cli.exits import Exit, async_command, print_message
from replace_etcd.cli.render import json_output
from replace_etcd.cli.render.plan import print_doctor_report
from replace_etcd.models.commands import OtherProgram, ours
from replace_etcd.models.doctor import DoctorReport, DoctorRequest
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.temporal import replacements, search_attributes, service
from replace_etcd.temporal.worker_queries import ask_worker


@options.with_temporal_options
@async_command()
async def doctor(*, user_cluster: options.UserCluster = None, as_json: options.AsJson = False) -> int:
    """Check the prerequisites of a replacement, from the worker's side too; changes nothing.

    Does a worker poll? Can it reach the cluster? Are the search attributes
    registered, the permissions granted (with --user-cluster also in its namespace)
    and the settings complete? Exit codes: 0 no check refuses, though there may be
    warnings; 1 no worker; 3 a check refuses.
    """
    request = requests.validated(DoctorRequest, {"user_cluster": user_cluster})
    task_queue = connection.task_queue()
    async with connection.connect() as client:
        worker = await check_worker(client, task_queue)
        checks = [
            await _check_server(client),
            await _check_search_attributes(client),
            *([] if invocation.is_local() else [await _check_schedule(client)]),  # local mode has no janitor
            worker,
        ]
        report = None
        if worker.verdict is not Verdict.REFUSE:
            await connection.check_same_cluster(client, request.user_cluster)
            about = f" and {request.user_cluster}" if request.user_cluster else ""
            report = await ask_worker(client, task_queue, request, DoctorReport, f"check the setup{about}")
    checks += report.checks if report else []
    if as_json:
        json_output.print_json(json_output.doctor_report(client, task_queue, report, checks))
    elif invocation.is_local() and report:  # this command has made the checks itself
        print_doctor_report(None, [check for check in checks if check is not worker])
    else:
        print_doctor_report(report, checks)
    if report is None:
        print_message(replacements.no_worker(task_queue))
        return Exit.FAILED
    return Exit.REFUSED if any(check.verdict is Verdict.REFUSE for check in checks) else Exit.OK


async def _check_server(client: Client) -> Check:
    info = await client.workflow_service.get_system_info(GetSystemInfoRequest())
    address = client.service_client.config.target_host
    evidence = f"server {info.server_version} at {address}, namespace {client.namespace}"
    return Check(name="Temporal", verdict=Verdict.OK, evidence=evidence)


async def _check_search_attributes(client: Client) -> Check:
    name, names = "search attributes", [key.name for key in search_attributes.ALL]
    try:
        known = await client.operator_service.list_search_attributes(
            ListSearchAttributesRequest(namespace=client.namespace)
        )
    except RPCError as error:
        return Check(name=name, verdict=Verdict.WARN, evidence=f"cannot be listed: {error.message}")
    missing = [each for each in names if each not in known.custom_attributes]
    if not missing:
        return Check(name=name, verdict=Verdict.OK, evidence=f"all {len(names)} are registered")
    register = service.command_to_register(client.namespace, missing)
    remedy = Remedy.of(
        "a worker registers them when it starts, if it has permission; otherwise run",
        register,
        afterwards=service.IN_CLOUD,
    )
    return Check.refuse(name, f"not registered: {', '.join(missing)}", remedy)


async def _check_schedule(client: Client) -> Check:
    """Check the Temporal Schedule that runs the janitor, which cleans up after interrupted replacements."""
    schedule_id = service.schedule_id(connection.settings().admin_cluster)
    name, schedule = "janitor", f"Schedule {schedule_id}"
    try:
        described = await client.get_schedule_handle(schedule_id).describe()
    except RPCError as error:
        problem = "does not exist" if error.status is RPCStatusCode.NOT_FOUND else f"failed: {error.message}"
        remedy = "a worker creates it when it starts, unless REPLACE_ETCD_JANITOR_INTERVAL_SECONDS is 0"
        return Check(name=name, verdict=Verdict.WARN, evidence=f"{schedule} {problem}", remedy=remedy)
    if described.schedule.state.paused:
        evidence = f"{schedule} is paused: {described.schedule.state.note or 'no reason given'}"
        resume = OtherProgram(
            words=["temporal", "schedule", "toggle", "--unpause", "--schedule-id", schedule_id]
        )
        return Check.warn(name, evidence, Remedy.of("resume it with", resume))
    runs = described.info.recent_actions
    last = f"last run at {runs[-1].started_at:%H:%M:%S} UTC" if runs else "no run yet"
    return Check(name=name, verdict=Verdict.OK, evidence=f"{schedule}, {last}")


async def check_worker(client: Client, task_queue: str) -> Check:
    """Check that a worker polls the main task queue, and also the task queue for long-waiting steps."""
    if not await replacements.wait_for_worker(client, task_queue):
        evidence = f"no worker polls the task queue {task_queue}"
        otherwise = "or name another task queue in REPLACE_ETCD_TASK_QUEUE"
        return Check.refuse(
            "worker", evidence, Remedy.of("start one with", ours("worker"), afterwards=otherwise)
        )
    if not await replacements.waits_have_worker(client, task_queue):
        evidence = replacements.no_worker_for_waits(task_queue)
        return Check.warn("worker", evidence, Remedy.of("start a worker of this version", ours("worker")))
    return Check(name="worker", verdict=Verdict.OK, evidence=f"polls the task queue {task_queue}")
