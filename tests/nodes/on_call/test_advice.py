"""What the person pastes, and what the seeds draw."""

from tests.nodes.on_call import advice
from tests.nodes.on_call.incidents import INCIDENTS, draw
from tests.nodes.on_call.judge import Truth

OURS = "kubectl replace-etcd"
RELEASES = ["3.5.35", "3.6.16", "3.7.4"]
DIAGNOSIS = f"""\
shop/etcd: not healthy
  POD     NODE    STATE
  etcd-0  node-1  not Ready
Earlier runs have kept data; to restore that data:
  {OURS} recover -n shop --source etcd-0/.kept
Next: repair the node:
  kubectl uncordon node-1
  kubectl -n shop edit statefulset etcd
  {OURS} recover -n shop --source POD
  kubectl -n shop delete pod etcd-0
Or move etcd-0: `{OURS} start -n shop --new-volume`.
"""
HELD = f"""\
   3.0 s  done   check
warn  a budget is missing:
        kubectl -n shop get pdb
the run is suspended until it gets one of these answers:
  {OURS} resolve retry -n shop
  {OURS} confirm-node-down -n shop --reason WHY
  {OURS} abort -n shop
"""


def test_only_the_complete_commands_after_next_are_pasted():
    pasted = advice.to_paste(advice.next_step(DIAGNOSIS), Truth())
    assert pasted == ["kubectl uncordon node-1", "kubectl -n shop delete pod etcd-0"]


def test_a_member_is_moved_if_its_node_is_gone():
    pasted = advice.to_paste(advice.next_step(DIAGNOSIS), Truth(node_is_gone=True))
    assert pasted == [f"{OURS} start -n shop --new-volume"]


def test_a_held_run_gets_one_answer():
    assert advice.to_paste(advice.ending(HELD), Truth()) == [f"{OURS} resolve retry -n shop"]
    assert advice.to_paste(advice.ending(HELD), Truth(node_is_gone=True)) == [
        f"{OURS} confirm-node-down -n shop --reason 'it is off'"
    ]


def test_the_truth_chooses_whose_data_is_right():
    choices = f"  {OURS} start --source etcd-1\n  {OURS} recover --source etcd-0\n"
    assert advice.to_paste(choices, Truth(spoilt={"etcd-1"})) == [f"{OURS} recover --source etcd-0"]
    assert advice.to_paste(choices, Truth(spoilt={"etcd-0"})) == [f"{OURS} start --source etcd-1"]


def test_plans_are_approved():
    assert advice.approved(f"{OURS} start -n shop", "etcd") == f"{OURS} start --yes -n shop"
    assert advice.approved(f"{OURS} recover -n shop", "etcd") == f"{OURS} recover --confirm etcd -n shop"


def test_neither_the_table_nor_a_command_names_a_cause():
    assert "not Ready" not in advice.sentences(DIAGNOSIS)
    assert "uncordon" not in advice.sentences(DIAGNOSIS)
    assert "repair the node" in advice.sentences(DIAGNOSIS)


def test_seeds_draw_every_incident_and_always_the_same():
    drawn = [draw(seed, RELEASES) for seed in range(300)]
    assert {name for _, names in drawn for name in names} == set(INCIDENTS)
    assert drawn == [draw(seed, RELEASES) for seed in range(300)]
