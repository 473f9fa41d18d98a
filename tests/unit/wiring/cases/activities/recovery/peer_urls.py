"""The cases of the steps in `activities/recovery/peer_urls.py`."""

from replace_etcd.kubernetes.cluster import POD, CommandResult
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import PeerUrlChange, Procedure, Renaming
from tests.unit.wiring.situations.cluster import DENIED, DONE, FAILED, FIRST, LAST, SURVIVORS, member, new_pod
from tests.unit.wiring.situations.recovery import STATUSES, UNMOUNTABLE, during
from tests.unit.wiring.world import InTurn, answers, cases, gone, inputs

CHANGE = PeerUrlChange(pod=FIRST, member_id="a0", old="https://old:2380", new=SURVIVORS[0].peer_urls[0])
AT_OLD_URL = [member("a0", 0, peer_urls=[CHANGE.old])]

CASES = [
    *cases(
        "update_peer_urls",
        during(
            Phase.PREPARING, Procedure.UPDATE_PEER_URLS, renaming=Renaming(changes=[CHANGE], quorum_of="c")
        ),
        answers({"Survivors.members_by": InTurn(AT_OLD_URL, [*SURVIVORS])}, ask_running_members=STATUSES),
        also={
            "a retry": [answers({"Survivors.members_by": [*SURVIVORS]})],
            "it is not applied": [answers({"Survivors.members_by": AT_OLD_URL})],
            "etcd denies it": [answers(administer=DENIED)],
            "it fails": [answers(administer=FAILED)],
        },
        refused={"these pods have no leader": [answers(ask_running_members={})]},
    ),
    *cases(
        "block_etcd",
        during(Phase.STOPPING),
        inputs(pods=[FIRST, LAST]),
        gone(POD, LAST),
        answers({"cluster.execute": InTurn(CommandResult("7", "", 0), FAILED, DONE)}),
        also={
            "etcd does not end": [answers({"cluster.execute": FAILED}, END_SECONDS=1)],
            "etcd has ended": [new_pod(0, node=None)],
        },
    ),
    *cases("unblock_etcd", during(Phase.STOPPING), inputs(pods=[FIRST, LAST]), also=UNMOUNTABLE),
]
