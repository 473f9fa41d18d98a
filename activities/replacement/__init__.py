"""The activities of a replacement (workflows/replacement/). The numbers are the steps of the vendor's runbook.

By the runbook:
    pod_disruption_budget   back it up (1), make it strict (2), restore it (11)
    stateful_set            set (3) and restore (10) `--initial-cluster-state` and the update strategy
    node                    lock, cordon and drain (4), uncordon (9)
    etcd_members            remove the member (5), add the new member, and wait until it votes; also in place
    utility_pod             create (6) and delete (8) the Pod that mounts the volume
    data_directory          the wipe (7); also in place
    replica_pod             re-create a pod whose data is on a hostPath or in an emptyDir
    restart                 restart the pods that still have the edited flag
In place:
    in_place                keep the failed pod stopped, run the new member in a Pod of ours, and hand the member over
    learner_pod             create and delete that Pod
    whole_etcd              beside the steps: re-create the survivors' pods, and notice that the etcd is deleted
By either procedure:
    preflight               the checks and the plan
    snapshot                the snapshot before the removal
    verification            the last check
    dead_node               move a pod off a dead node; give up a claim for a new volume
    new_volume              try the new volume before the removal
    drill                   try a replacement on a healthy etcd
"""

from activities.replacement.data_directory import DataDirectoryActivities, OldDataActivities
from activities.replacement.dead_node import DeadNodeActivities, VolumeClaimActivities
from activities.replacement.drill import DrillActivities
from activities.replacement.etcd_members import EtcdMemberActivities
from activities.replacement.in_place import InPlaceActivities
from activities.replacement.learner_pod import LearnerPodActivities
from activities.replacement.new_volume import NewVolumeActivities
from activities.replacement.node import NodeActivities
from activities.replacement.pod_disruption_budget import PodDisruptionBudgetActivities
from activities.replacement.preflight import PreflightActivities
from activities.replacement.replica_pod import ReplicaPodActivities
from activities.replacement.restart import RestartActivities
from activities.replacement.snapshot import SnapshotActivities
from activities.replacement.stateful_set import HoldActivities, StatefulSetActivities
from activities.replacement.utility_pod import UtilityPodActivities
from activities.replacement.verification import VerificationActivities
from activities.replacement.whole_etcd import WholeEtcdActivities

ACTIVITIES = (
    PodDisruptionBudgetActivities,
    StatefulSetActivities,
    HoldActivities,
    NodeActivities,
    EtcdMemberActivities,
    UtilityPodActivities,
    DataDirectoryActivities,
    OldDataActivities,
    ReplicaPodActivities,
    RestartActivities,
    InPlaceActivities,
    LearnerPodActivities,
    WholeEtcdActivities,
    PreflightActivities,
    SnapshotActivities,
    VerificationActivities,
    DeadNodeActivities,
    VolumeClaimActivities,
    NewVolumeActivities,
    DrillActivities,
)
