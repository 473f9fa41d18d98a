"""Checks the running learner Pod before the removal: it has the member's identity, and it reaches the survivors."""

import re

from replace_etcd.etcd.client import EXEC_MARGIN_SECONDS
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, etcdctl
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import CommandResult, ReadOnly
from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.learner_pod import has_same_template
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, access_in_utility_pod
from replace_etcd.kubernetes.shapes.certificate_volumes import are_same_for_all_pods, certificate_volumes
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.etcd_options import UNKNOWN
from replace_etcd.kubernetes.shapes.pod_template import expand
from replace_etcd.models.errors import NotYet
from replace_etcd.models.target import EtcdctlAccess, ReplacementTarget, Survivor
from replace_etcd.observation.observe import read_objects
from replace_etcd.preflight.pods import likeness
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

PROBE_SECONDS = 2
_CONNECTED = re.compile(r"server preface|handshake|tls:|connection closed|transport is closing|Unimplemented")
"""Errors of `etcdctl` which show that a port has accepted the connection, as a peer port does."""


async def differences_from_own_pod(
    tools: Toolbox, target: ReplacementTarget, pod: Pod, *, own: Pod, admitted: Pod, stopped: Pod
) -> list[str]:
    """Describe how the running learner `pod` differs from the member's `own` pod."""
    differences = await _differences_of_certificate(tools, target, pod, own)
    return differences + differences_by_admission(target, pod, own=own, admitted=admitted, stopped=stopped)


def differences_by_admission(
    target: ReplacementTarget, pod: Pod, *, own: Pod, admitted: Pod, stopped: Pod
) -> list[str]:
    """Describe how admission has treated the learner `pod` differently. `admitted is own` if the dry run failed.

    The user is compared with the `stopped` pod if possible: admission may treat our dry run unlike the controller.
    """
    container = target.container
    differences: list[str] = []
    if admitted is not own:
        differences += likeness.differences_of_setting(pod, admitted, container)
    if has_same_template(own, stopped):
        differences += likeness.differences_of_user(pod, stopped, container)
    elif admitted is not own:
        differences += likeness.differences_of_user(pod, admitted, container)
    return differences


async def _differences_of_certificate(
    tools: Toolbox, target: ReplacementTarget, pod: Pod, own: Pod
) -> list[str]:
    """Check a peer certificate that is issued per pod. Skip a certificate from a Secret, which all pods share."""
    etcd = own.container_spec(target.container)
    options = etcd_options(etcd)
    if options.get("peer-cert-file") is UNKNOWN:
        options = (await read_objects(tools, await read_stateful_set(tools, target))).options_of(
            target.replica
        )
    file = expand(options.stated("peer-cert-file"), etcd, target.replica, target.user_cluster)
    if not file or are_same_for_all_pods(certificate_volumes(own, etcd, EtcdctlAccess(endpoint=""), [file])):
        return []
    answer = await _execute(tools, pod, ["/bin/sh", "-c", 'cat "$1"', "sh", file])
    return likeness.differences_of_certificate(answer.stdout, file, target.peer_urls)


async def must_reach_survivors(tools: Toolbox, target: ReplacementTarget, pod: Pod) -> None:
    """Raise `NotYet` unless the Pod connects to every survivor, at a client URL or else at a peer URL."""
    access = access_in_utility_pod(target, tools.settings)

    async def why_not(urls: list[str]) -> str:
        """Return the last error of `etcdctl`; empty as soon as one URL accepts a connection."""
        said = "it has no URL"
        for url in urls:
            command = etcdctl(ENDPOINT_STATUS, access, endpoint=url, seconds=PROBE_SECONDS)
            answer = await _execute(tools, pod, command)
            if not answer.exit_code or denial_in(answer.stderr) or _CONNECTED.search(answer.stderr):
                return ""
            said = " ".join(answer.stderr.strip().splitlines()[-2:])
        return said

    async def must_reach(survivor: Survivor) -> None:
        if not await why_not(survivor.client_urls[:1]):
            return
        members = await Survivors(tools).members_by_any(target)
        peer_urls = [url for each in members if each.id == survivor.member_id for url in each.peer_urls]
        if said := await why_not(peer_urls):
            raise NotYet(f"pod {pod.name} cannot connect to {survivor.pod}", said=said)

    await gather(*map(must_reach, target.survivors))


async def _execute(tools: Toolbox, pod: Pod, command: list[str]) -> CommandResult:
    seconds = PROBE_SECONDS + EXEC_MARGIN_SECONDS
    return await tools.cluster.execute(pod.namespace, pod.name, CONTAINER, ReadOnly(command), seconds=seconds)
