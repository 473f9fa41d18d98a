"""The cases of the steps in `activities/replacement/pod_disruption_budget.py`."""

from replace_etcd.kubernetes.cluster import PDB
from replace_etcd.kubernetes.edits.disruption_budget import INSTEAD_OF, TEMPORARY
from replace_etcd.models.errors import ClusterError, NotYet
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup
from tests.support.scripted.script import TARGET
from tests.unit.wiring.memory_cluster import merged
from tests.unit.wiring.situations.cluster import BUDGET, LEARNER, SURVIVORS, annotated
from tests.unit.wiring.situations.replacement import (
    BACKUP,
    CONFLICT,
    during,
    reached,
    rejoined,
    strict,
)
from tests.unit.wiring.world import (
    answers,
    cases,
    fence,
    gone,
    inputs,
    members,
    no_record,
    put,
    record,
    settings,
    target,
)

CASES = [
    *cases(
        "back_up_pod_disruption_budget",
        during(Phase.PROTECTING),
        also={
            "an earlier run has made it strict": [strict, record(backup=BACKUP)],
            "an earlier run has deleted it": [gone(PDB, TARGET.pdb), record(backup=BACKUP)],
            "there is none": [gone(PDB, TARGET.pdb), target(pdb_uid=None)],
        },
        refused={"it was created again": [put(PDB, TARGET.pdb, metadata={"uid": "uid-other"})]},
    ),
    *cases(
        "protect_survivors",
        during(Phase.DRAINING),
        inputs(backup=BACKUP),
        also={
            "it is deleted": [gone(PDB, TARGET.pdb)],
            "there was none": [gone(PDB, TARGET.pdb), inputs(backup=Backup())],
            "somebody has changed it": [put(PDB, TARGET.pdb, spec={"minAvailable": 1})],
            "a controller keeps it": [target(is_reconciled=True)],
        },
    ),
    *cases(
        "restore_pod_disruption_budget",
        during(Phase.ROLLING_BACK),
        strict,
        inputs(backup=BACKUP),
        also={
            "after the replacement": [fence(phase=Phase.RESTORING)],
            "somebody has annotated it": [annotated(PDB, TARGET.pdb, {"ticket": "7"})],
            "somebody has relaxed it": [put(PDB, TARGET.pdb, spec={"maxUnavailable": 1})],
            "it is deleted": [gone(PDB, TARGET.pdb)],
            "its owner is deleted, too": [
                gone(PDB, TARGET.pdb),
                inputs(
                    backup=Backup(
                        manifest=merged(
                            BACKUP.manifest,
                            {
                                "metadata": {
                                    "ownerReferences": [
                                        {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "1"}
                                    ]
                                }
                            },
                        )
                    )
                ),
            ],
            "only the record has the backup": [
                inputs(backup=Backup()),
                record(backup=BACKUP),
                gone(PDB, TARGET.pdb),
            ],
            "only its annotation has the backup": [inputs(backup=Backup()), fence(phase=Phase.RESTORING)],
            "there was none": [inputs(backup=Backup()), record(backup=Backup())],
            "there was none, as usual for the product": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                settings(stateful_set="other"),
            ],
            "there was none, and somebody has relaxed ours": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                put(PDB, TARGET.pdb, spec={"maxUnavailable": 1}),
            ],
            "a voter is missing": [
                fence(phase=Phase.HELD),
                reached(Phase.REJOINING),
                members(*SURVIVORS, LEARNER),
                gone(PDB, TARGET.pdb),
            ],
            "the survivors do not answer": [
                fence(phase=Phase.HELD),
                reached(Phase.REJOINING),
                answers({"Survivors.members": NotYet("no answer")}),
            ],
            "the new member votes": [fence(phase=Phase.HELD), reached(Phase.REJOINING), rejoined],
            "the namespace is gone": [
                no_record,
                answers({"cluster.create": ClusterError(404, "NotFound", "no namespace")}),
            ],
            "in a run that nothing has disturbed": [fence(phase=Phase.RESTORING), gone(PDB, TARGET.pdb)],
            "there was none, and ours is made strict again meanwhile": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                answers(has_our_limit=False),
            ],
            "a voter is missing, and only the record has the backup": [
                fence(phase=Phase.HELD),
                reached(Phase.REJOINING),
                members(*SURVIVORS, LEARNER),
                inputs(backup=Backup()),
                record(backup=BACKUP),
                put(
                    PDB,
                    TARGET.pdb,
                    metadata={"annotations": {TEMPORARY: None, INSTEAD_OF: None}},
                    spec=BUDGET | {"maxUnavailable": None},
                ),
            ],
        },
        refused={
            "there was none, and ours changes all the time": [
                inputs(backup=Backup()),
                record(backup=Backup()),
                answers({"cluster.delete": CONFLICT}, TRIES=2),
            ],
            "it is deleted right before the patch": [answers(guarded_patch=None)],
        },
    ),
]
