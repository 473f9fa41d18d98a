"""Preflight: starts a client Pod with root's credentials, if etcd denies the members' status to its own pods.

With authentication on, etcd 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 give the status only to root, and later releases only
to a known identity. The preflight can conclude nothing without the status, so this Pod runs until the preflight ends.
A dry run creates no Pod, and refuses instead.
"""

from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.remedies import LOGIN_FAILED, WRONG_PASSWORD
from replace_etcd.errors import NotSent, NotStarted, ReplacementError
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.client_pod import TrialClient
from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.etcdctl import CLIENT_PORT
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.client_pod import access_in_client_pod, client_pod, client_pod_name
from replace_etcd.kubernetes.pods.utility_pod import has_started, why_not_ready
from replace_etcd.kubernetes.shapes.etcdctl_access import POD as POD_NAME
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.in_words import counted
from replace_etcd.models.plan import Findings, Verdict
from replace_etcd.models.target import ReplacementTarget, Survivor
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.credentials.root_identity import PROBE_SECONDS, choose_client_secret
from replace_etcd.preflight.pods.trials import admit_pods
from replace_etcd.preflight.stages import find_certificates
from replace_etcd.preflight.state import PreflightState, is_transient
from replace_etcd.step import report_progress

NAME = "authentication"
START_INSTEAD = (
    "run `replace-etcd start --require-approval` with the same options: it asks etcd from that Pod, shows the plan, and"
    " changes nothing until the plan is approved"
)
REPAIR_POD = (
    "check that the Secret exists and has root's credentials, and that Pods of this namespace may start and may reach"
    " etcd's client port, then start again"
)


async def start_trial_client(state: PreflightState, observed: Observation) -> TrialClient | None:
    """Return a Pod that gets a member's status as root; refuse if that is not possible."""
    state.adopt(observed)
    health = observed.health
    said = "; ".join(dict.fromkeys(health.denied.values()))
    evidence = f"etcd runs in {', '.join(health.denied)}, but denies its status to etcdctl there ({said})"
    if way_out := choose_client_secret(state):
        way_out = WRONG_PASSWORD if LOGIN_FAILED in said else f"authentication is on: {way_out}"
        state.findings.refuse(NAME, evidence, way_out, fatal=True)
        return None
    client = f"a client Pod with Secret {state.client_secret}"
    if state.request.dry_run:
        evidence += f"; only {client} can examine the members, and a plan creates no Pod"
        state.findings.refuse(NAME, evidence, START_INSTEAD, fatal=True)
        return None
    member = max(health.denied, key=lambda pod: is_ready(state.pods[pod]))
    try:
        await _start(state, member)
    except ReplacementError as error:
        state.trial_client = None
        if is_transient(state, error):
            raise
        both_fail = f"{evidence}; {client} cannot ask either: {error}"
        state.findings.refuse(NAME, both_fail, REPAIR_POD, fatal=True)
    return state.trial_client


async def _start(state: PreflightState, member: str) -> None:
    """Start the Pod beside the pod `member`, and find the URL at which it reaches the members."""
    cluster, settings = state.tools.cluster, state.tools.settings
    target = await _partial_target(state, member)
    manifest = _manifest(member, state, target)
    name = manifest["metadata"]["name"]
    await trial_pod.delete_left_over(cluster, name, state.namespace)
    report_progress(f"starting pod {name}, to ask etcd as root")
    pod = await state.clean_up.enter_async_context(trial_pod.started(cluster, manifest))
    if not has_started(pod):
        raise NotStarted(f"pod {name} does not run: {why_not_ready(pod) or pod['status'].get('phase')}")
    failures = []
    for endpoint in _endpoints(state):
        access = access_in_client_pod(target, settings).model_copy(update={"endpoint": endpoint})
        state.trial_client = TrialClient(name, access)
        answer = await answer_of(
            partial(EtcdClient(state.tools).status, state, member, seconds=PROBE_SECONDS)
        )
        if isinstance(answer.error, NotSent):
            raise answer.error
        if answer.value is not None:
            state.client_endpoint = endpoint
            return
        failures.append(f"{access.endpoint_in(member)}: {answer.words}")
    raise NotStarted(f"{failures[0]}; tried {counted(len(failures), 'URL')}")


async def _partial_target(state: PreflightState, member: str) -> ReplacementTarget:
    """Return only those fields of a target that describe the client Pod: the failed member is not known yet."""
    spec = state.pods[member]["spec"]
    survivor = Survivor(pod=member, pod_uid=state.pods[member]["metadata"]["uid"], member_id="")
    unreported = replace(state, findings=Findings(), replica=member, survivors=[survivor])
    await find_certificates(unreported)
    target = ReplacementTarget.model_construct(
        user_cluster=state.namespace,
        etcdctl=state.etcdctl,
        certificates_secret=unreported.certificates_secret,
        certificate_volumes=unreported.certificate_volumes,
        client_secret=state.client_secret,
        client_password_key=state.client_password_key,
        tolerations=spec.get("tolerations") or [],
        pull_secrets=spec.get("imagePullSecrets") or [],
        **unreported.utility_image_fields,
    )
    target = await admit_pods(unreported, target, lambda state, target: [_manifest(member, state, target)])
    refusals = [check.evidence for check in unreported.findings.checks if check.verdict is Verdict.REFUSE]
    if refusals:
        raise NotStarted("; ".join(refusals))
    return target


def _manifest(member: str, state: PreflightState, target: ReplacementTarget) -> Object:
    """Return the manifest of a client Pod that ends by itself, on the node of a member that is known to run."""
    settings, beside = state.tools.settings, state.pods[member]
    manifest = client_pod(target, settings, {"metadata": {"name": member, "uid": beside["metadata"]["uid"]}})
    metadata = manifest["metadata"]
    metadata["ownerReferences"][0]["kind"] = "Pod"
    metadata["name"], metadata["labels"][trial_pod.LABEL] = f"{client_pod_name(settings)}-trial", "client"
    manifest["spec"] |= {
        "nodeName": beside["spec"]["nodeName"],
        "restartPolicy": "Never",
        "activeDeadlineSeconds": trial_pod.LIFE_SECONDS,
    }
    return manifest


def _endpoints(state: PreflightState) -> list[str]:
    """Return the URLs at which another Pod may reach a member: the advertised URLs, then the headless Service's names.

    The member list cannot be used, because some releases deny it too.
    """
    namespace = state.namespace
    advertised = state.objects.option_of(POD_NAME, "advertise-client-urls")
    urls = [url for url in advertised.split(",") if f"//{POD_NAME}." in url and "$" not in url]
    own = urlsplit((state.etcdctl or documented_access(state.tools.settings)).endpoint)
    host = f"{own.scheme}://{POD_NAME}.{state.stateful_set['spec'].get('serviceName', '')}"
    domains = ("", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.cluster.local")
    return list(dict.fromkeys([*urls, *(f"{host}{domain}:{own.port or CLIENT_PORT}" for domain in domains)]))
