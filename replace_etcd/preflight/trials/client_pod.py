"""Preflight: starts a client Pod with root's credentials, if etcd denies the members' status to its own pods.

With authentication on, etcd 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 give the status only to root, and later releases only
to a known identity. The preflight can conclude nothing without the status, so this Pod runs until the preflight ends.
A dry run creates no Pod, and refuses instead. The examination of a repair uses the same Pod.
"""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.etcdctl import CLIENT_PORT
from replace_etcd.kubernetes.objects import Object, Pod
from replace_etcd.kubernetes.pods import lifecycle, trial_pod
from replace_etcd.kubernetes.pods.client_pod import access_in_client_pod, client_pod, client_pod_name
from replace_etcd.kubernetes.pods.utility_image import NOT_ADMITTED
from replace_etcd.kubernetes.pods.utility_pod import has_started
from replace_etcd.kubernetes.shapes.etcdctl_access import POD as POD_NAME
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.errors import NotSent, NotStarted
from replace_etcd.models.in_words import counted
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import CertificateMounts, Judged, Manifest, Members, RootClient
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.preflight.trials.admission import ADMISSION, with_smallest_resources
from replace_etcd.preflight.trials.probes import CLIENT_URL_SECONDS
from replace_etcd.settings import Settings
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox

LIFE_SECONDS = 24 * 3600
"""Ends a Pod whose worker has died. The limit is long, as the Pod hashes a database whose size is not known yet."""


def member_for_client(observed: Observation) -> str:
    """Return the pod beside which the client Pod runs. A member that denies its status is known to be running."""
    return max(observed.health.denied, key=lambda pod: observed.pods[pod].is_ready)


def partial_target(
    manifest: Manifest,
    members: Members,
    client: RootClient,
    certificates: CertificateMounts,
    fields: dict[str, Any],
) -> ReplacementTarget:
    """Return only those fields of a target that describe the client Pod: the failed member is not known yet."""
    beside = manifest.pods[member_for_client(members.observed)]
    return ReplacementTarget.model_construct(
        user_cluster=manifest.namespace,
        etcdctl=members.observed.etcdctl,
        certificates_secret=certificates.secret,
        certificate_volumes=certificates.volumes,
        client_secret=client.secret,
        client_password_key=client.password_key,
        tolerations=[toleration.json for toleration in beside.tolerations],
        pull_secrets=[secret.json for secret in beside.image_pull_secrets],
        **fields,
    )


async def admit_client_pod(
    attempt: PreflightAttempt,
    manifest: Manifest,
    procedure: PlannedProcedure,
    target: ReplacementTarget,
    member: str,
) -> Judged[ReplacementTarget]:
    """Return the target with the smallest resources for which the API server admits the client Pod."""
    beside = manifest.pods[member]
    admitted, refusal = await with_smallest_resources(
        attempt,
        manifest,
        target,
        lambda target: [_client_pod(attempt.settings, target, beside)],
        lambda refusal: procedure.excuses_refusal(refusal, beside),
    )
    refused = Check.refuse(ADMISSION, f"refused in a dry run: {refusal}", NOT_ADMITTED)
    return Judged(admitted, [refused] if refusal else [])


async def start_client_pod(
    tools: Toolbox, target: Target, until_the_end: AsyncExitStack, observed: Observation
) -> TrialClient:
    """Start the Pod beside a member, and find the URL at which it reaches the members. Raises `NotStarted`."""
    member = member_for_client(observed)
    manifest = _client_pod(tools.settings, target, observed.pods[member])
    endpoints = _endpoints(observed, tools.settings)
    manifest = manifest.with_spec({"hostAliases": _host_aliases(observed, endpoints)})
    await trial_pod.delete_left_over(tools, manifest.name, observed.namespace)
    report_progress(f"starting pod {manifest.name}, to ask etcd as root")
    pod = await until_the_end.enter_async_context(trial_pod.started(tools, manifest))
    if not has_started(pod):
        raise NotStarted(f"pod {pod.name} does not run: {lifecycle.failure_of(pod)}")
    failures = []
    for endpoint in endpoints:
        access = access_in_client_pod(target, tools.settings).model_copy(update={"endpoint": endpoint})
        client = TrialClient(pod.name, access)
        place = replace(ReachedBy.of(observed), trial_client=client)
        answer = await answer_of(partial(EtcdClient(tools).status, place, member, seconds=CLIENT_URL_SECONDS))
        if isinstance(answer.error, NotSent):
            raise answer.error
        if answer.value is not None:
            return client
        failures.append(f"{access.endpoint_in(member)}: {answer.words}")
    raise NotStarted(f"{failures[0]}; tried {counted(len(failures), 'URL')}")


def _client_pod(settings: Settings, target: Target, beside: Pod) -> Pod:
    """Return the manifest of a client Pod that ends by itself, on the node of a member that is known to run."""
    manifest = client_pod(target, settings, beside)
    metadata = {
        "ownerReferences": [manifest.owners[0].json | {"kind": "Pod"}],
        "name": f"{client_pod_name(settings)}-trial",
        "labels": manifest.labels | {trial_pod.LABEL: "client"},
    }
    spec = {"nodeName": beside.node_name, "restartPolicy": "Never", "activeDeadlineSeconds": LIFE_SECONDS}
    return manifest.with_metadata(metadata).with_spec(spec)


def _host_aliases(observed: Observation, endpoints: list[str]) -> list[Object]:
    """Map the names of unready pods to their IPs. DNS may omit them, and an alarm can make every pod unready."""
    hosts = [(urlsplit(each).hostname or "").removesuffix(".") for each in endpoints]
    valid = [each for each in hosts if all(each.split("."))]  # a StatefulSet may name no Service
    return [
        {"ip": pod.ip, "hostnames": [host.replace(POD_NAME, name) for host in valid]}
        for name, pod in observed.pods.items()
        if pod.ip and not pod.is_ready
    ]


def _endpoints(observed: Observation, settings: Settings) -> list[str]:
    """Return the URLs at which another Pod may reach a member: the advertised URLs, then the headless Service's names.

    The member list cannot be used, because some releases deny it too.
    """
    namespace = observed.namespace
    advertised = observed.option_of(POD_NAME, "advertise-client-urls")
    urls = [url for url in advertised.split(",") if f"//{POD_NAME}." in url and "$" not in url]
    own = urlsplit((observed.etcdctl or documented_access(settings)).endpoint)
    host = f"{own.scheme}://{POD_NAME}.{observed.stateful_set.service_name}"
    domains = ("", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.cluster.local")
    return list(dict.fromkeys([*urls, *(f"{host}{domain}:{own.port or CLIENT_PORT}" for domain in domains)]))
