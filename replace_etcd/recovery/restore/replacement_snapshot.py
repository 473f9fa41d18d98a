"""Keeps a restore from deleting a snapshot that may be better than its source.

The learner Pod of an unfinished replacement may have the only copy of the snapshot from before the removal, and a
restore deletes that Pod. A survivor with a sound database and a whole log has everything that the snapshot has.
"""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.pods.gated_pod import containers_with_snapshot
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.kubernetes.pods.utility_pod import SCRATCH
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import RecoveryRequest, RecoveryTarget
from replace_etcd.recovery.restore.part import restore_in
from replace_etcd.runs.situations import remedy_to_fetch_snapshot
from replace_etcd.steps.toolbox import Toolbox


async def check_snapshot_of_replacement(
    tools: Toolbox, target: RecoveryTarget, request: RecoveryRequest
) -> list[Check]:
    """Refuse a damaged or incomplete source that nobody has named, while a learner Pod has a snapshot."""
    restore = restore_in(target)
    source, doubted = restore.source, restore.loss.uncounted if restore.loss else []
    if source is None or request.named_source or not {source.name, source.pod}.intersection(doubted):
        return []
    for name in map(learner_pod_name, target.member_pods):
        pod = await tools.cluster.get(POD, name, target.user_cluster)
        if pod and (containers := containers_with_snapshot(pod)):
            evidence = (
                f"the data of {source.name} is damaged or incomplete, and the restore would delete pod {name},"
                " which may have the only snapshot from before the removal"
            )
            fetch = remedy_to_fetch_snapshot(target.user_cluster, name, containers, f"{SCRATCH}/*.db")
            remedy = fetch.otherwise(
                f"if you prefer the damaged data, start again with --source {source.name}"
            )
            return [Check.refuse("source", evidence, remedy)]
    return []
