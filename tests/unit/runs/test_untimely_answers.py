"""An answer that comes twice or too early is rejected with its cause and the next step."""

import pytest

from replace_etcd.models.request import Approval, NodeDown, Resolution
from replace_etcd.runs.answers import Standing, why_untimely

ANN = Approval(approver="ann")
RETRY = Resolution(choice="retry", by="ann")
HELD = ["resolve retry", "resolve abandon"]


@pytest.mark.parametrize(
    ("choice", "standing", "said"),
    [
        ("decline", {"is_planning": True}, "the plan is not ready; wait until"),
        ("approve", {}, "it is draining; it has asked for no approval; to stop the run, use abort"),
        ("approve", {"declined": ANN}, "ann has already declined the plan; to try again, start a new run"),
        ("decline", {"declined": ANN}, "ann has already declined the plan"),
        ("approve", {"approved": ANN, "choices": HELD}, "approved the plan; it accepts: resolve retry"),
        ("resolve retry", {"approved": ANN}, "it is draining; only a run that holds"),
        ("resolve abandon", {"resolved": RETRY}, "ann has already answered the last hold with retry"),
        ("confirm_node_down", {"node_down": NodeDown(by="ann")}, "ann has already confirmed"),
        ("confirm_node_down", {"resolved": RETRY}, "it is draining; a run asks for this if"),
    ],
)
def test_rejection_has_the_cause_and_the_next_step(choice, standing, said):
    fields = {"state": "draining", "choices": [], "is_planning": False} | standing
    assert said in why_untimely(choice, Standing(**fields))


def test_reason_is_another_name_of_the_comment():
    assert Approval.model_validate({"by": "ann", "reason": "not now"}).comment == "not now"
