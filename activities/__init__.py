"""The Temporal activities, in one file for each kind of object that they act on. No file imports another.

Every step that changes the cluster observes, acts if needed, and observes again, so it is safe to retry. It makes its
changes inside `fenced`, so that a stale attempt changes nothing (replace_etcd/kubernetes/record/fence.py). With `defer=True`, an
attempt may postpone its write to the record until its first change.

A replacement (workflows/replacement/), by either procedure. The numbers are the steps of the vendor's runbook.
    preflight               the checks and the plan
    record                  claim, close and delete the record; also that of a recovery
    snapshot                the snapshot before the removal
    etcd_members            remove the member (5), add the new member, and wait until it votes
    data_directory          the wipe (7)
    verification            the last check
    dead_node               move a pod off a dead node; give up a claim for a new volume
    new_volume              try the new volume before the removal
In place (workflows/replacement/in_place.py):
    in_place                keep the failed pod stopped, run the new member in a Pod of ours, and hand the member over
    learner_pod             create and delete that Pod
    whole_etcd              beside the steps: re-create the survivors' pods, and notice that the etcd is deleted
By the runbook (workflows/replacement/runbook.py):
    pod_disruption_budget   back it up (1), make it strict (2), restore it (11)
    stateful_set            set (3) and restore (10) `--initial-cluster-state` and the update strategy
    node                    lock, cordon and drain (4), uncordon (9)
    utility_pod             create (6) and delete (8) the Pod that mounts the volume
    replica_pod             re-create a pod whose data is on a hostPath or in an emptyDir
    restart                 restart the pods that still have the edited flag

A recovery (workflows/recovery/). Its decisions are in replace_etcd/recovery/, in a folder for each procedure.
    recovery_plan           every procedure: plan, and plan again after the approval
    recovery_workloads      several procedures: stop and start clients and members, delete the recovery Pods
    recovery_data           restore, undo, and deletion of kept data: examine, restore, switch and delete data
    recovery_cluster        restore and undo: wait for the quorum, and verify the cluster
    recovery_departed       add members that have left
    recovery_held_back      start the pods that OrderedReady holds back
    recovery_password       set root's password
    recovery_peer_urls      update peer URLs; in a restore, keep the pods away from the cluster at the old URLs
    repair_template         repair: edit the pod template, and take the edit back
    repair_restarts         repair: restart members, and verify the result
    repair_space            repair: compact and defragment a full database

Around the runs:
    janitor                 find interrupted runs, and take their records over
    runs                    ask Temporal about runs, and cancel a run
    drill                   try a replacement on a healthy etcd
    audit_log, notifications
    discovery, etcd_health, doctor    read-only reports
"""

from replace_etcd.etcd.survivors import Survivors
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.recovery import for_recovery
from replace_etcd.runs.toolbox import Toolbox


class Activities:
    """A group of steps, with the tools that `worker.py` passes to each group."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)
        self._template = StatefulSetTemplate(tools)


class RecoveryActivities(Activities):
    """A group of steps of a recovery. Its tools name the recovery's record, because a replacement may have one, too."""

    def __init__(self, tools: Toolbox) -> None:
        super().__init__(for_recovery(tools))
