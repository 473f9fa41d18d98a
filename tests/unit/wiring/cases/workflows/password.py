"""The cases of the recovery that sets root's password."""

from replace_etcd.models.recovery import PasswordChange, Procedure
from replace_etcd.models.recovery_steps import PlanConfirmed
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, results
from tests.unit.wiring.runs import cases
from tests.unit.wiring.situations.cluster import FIRST, LAST, PODS
from tests.unit.wiring.situations.recovery import REFUSED, part
from tests.unit.wiring.situations.recovery_runs import lost_node, recovery, updated
from tests.unit.wiring.world import InTurn, target

CASES = cases(
    "set_password",
    recovery(
        Procedure.SET_PASSWORD,
        service_to_widen="kube-etcd",
        password_change=PasswordChange(
            source="the Secret", stopped=[FIRST], restarted=[LAST], leaves_marker=True
        ),
    ),
    also={
        "all members stop": [
            part("password_change", stopped=PODS, restarted=[], leaves_marker=False),
            lost_node,
            person("approve", "off"),
        ],
        "that stop fails": [
            part("password_change", stopped=PODS, restarted=[], leaves_marker=False),
            meanwhile(stop_members=Fails()),
        ],
        "no member stops": [part("password_change", stopped=[]), target(service_to_widen="")],
        "more members have to stop by now": [
            results(
                examine_password=InTurn(
                    updated(), updated(password_change=PasswordChange(source="the Secret", stopped=PODS))
                )
            )
        ],
        "a check refuses by now": [results(examine_password=InTurn(updated(), updated([REFUSED])))],
        "the verification fails": [meanwhile(verify_password=Fails())],
        "the approval no longer applies": [results(confirm_recovery_plan=PlanConfirmed(refusals=[REFUSED]))],
        "the password works by now": [
            results(examine_password=InTurn(updated(), updated(password_change=None)))
        ],
    },
)
