"""Decides at the end of a repair whether its cause is cured. Only then is the run's outcome `recovered`."""

from collections.abc import Mapping

from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import denial_in, error_message
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.etcd_diagnosis import ClusterCause, Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.repair import Repair
from replace_etcd.observation.value import Observation
from replace_etcd.runtime.gather import gather

NO_SPACE = "database space exceeded"
SHORT_LEASE = ["lease", "grant", "1"]


async def why_writes_fail(etcd: EtcdClient, target: RecoveryTarget, observed: Observation) -> str:
    """Try a write at each member that follows the leader, and return etcd's error or an empty string.

    After the alarm is disarmed, only the next write shows that a member is still over its quota. A lease passes the
    same check as a write, but changes no key and no revision, and expires by itself. Any other error counts only if
    every member fails, and a denied login does not count.
    """
    answers = await gather(*(etcd.run(target, pod, SHORT_LEASE) for pod in observed.following))
    if any(NO_SPACE in answer.stderr for answer in answers):
        return NO_SPACE
    failed = [answer for answer in answers if answer.exit_code and not denial_in(answer.stderr)]
    return error_message(failed[0].stderr) if failed and len(failed) == len(answers) else ""


def uncured_cause(
    repair: Repair, diagnosis: EtcdDiagnosis, pods: Mapping[str, Pod], *, write_error: str
) -> Failure | None:
    """Return a failure if etcd still refuses writes after space was freed, or a repaired member still needs a repair.

    A member that fails for another reason does not count: damaged data, for example, is left to a replacement. A pod
    that is newer than the plan does count, because a rollout may have given that pod the template before our edit.
    """
    if repair.space and (write_error or diagnosis.cluster_cause is ClusterCause.DATABASE_FULL):
        return Failure(cause="etcd still refuses writes", said=write_error or NO_SPACE)
    new_pods = [name for name, pod in pods.items() if pod.uid != repair.pod_uids.get(name)]
    uncured = [
        member
        for member in diagnosis.failed
        if member.pod in (*repair.failed, *repair.restarted, *new_pods)
        and member.cause.cure is Cure.REPAIR
        and not member.is_symptom
    ]
    return Failure.of("the repair has not cured every member", *map(str, uncured)) if uncured else None
