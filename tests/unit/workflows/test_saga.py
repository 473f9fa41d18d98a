"""No compensation is skipped in silence, and mypy checks the input of each step."""

import runpy
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

from activities.replacement.node import NodeActivities as Node
from tests.support.scripted.declared import ACTIVITIES, DECLARED
from workflows.engine.saga import Saga, roll_back
from workflows.recovery.steps import saga as saga_of_recovery
from workflows.replacement.steps import Steps
from workflows.replacement.steps import saga as saga_of_replacement

ROOT = Path(__file__).parents[3]
PROCEDURES = [
    *(f"replacement.{name}" for name in ("runbook", "in_place")),
    *(
        f"recovery.{name}"
        for name in ("restore", "repair", "add_members", "set_password", "start_pods", "update_peer_urls")
    ),
]
FORGOTTEN = """
from activities.replacement.node import NodeActivities as Node
from workflows.{kind}.steps import saga

@saga.compensation(undoes=[Node.let_survivors_start])
async def undrain_node(steps): ...

import workflows.{kind}.procedures
"""
CALLS = {
    "run.step(Node.uncordon_node, keeps_it=True)": None,
    "run.step(Members.wait_for_voter, 'a summary', **run.new_member)": None,
    "run.step(Node.uncordon_node, keep_it=True)": 'Unexpected keyword argument "keep_it"',
    "run.step(Node.uncordon_node, keeps_it='yes')": 'Argument "keeps_it" to "UncordonInput" has incompatible type',
    "run.step(Members.wait_for_voter)": 'Missing named argument "new_member_id"',
    "run.step(Node.cordon_node, **run.new_member)": 'Extra argument "new_member_id"',
    "run.steps.run(Node.cordon_node, target=run.target)": 'Unexpected keyword argument "target"',
    "run.steps.run_compensation(Node.uncordon_node, within=None, keep=1)": 'Unexpected keyword argument "keep"',
    "run.steps.run_point_of_no_return(Members.remove_member, inode='1')": 'Unexpected keyword argument "inode"',
    "recovery.step(Data.switch_data)": 'Missing named argument "pods"',
    "recovery.steps.run_compensation(Data.discard_restored_data, pods='a')": 'Argument "pods" to "PodsInput"',
}
CALLER = """\
from activities.replacement.etcd_members import EtcdMemberActivities as Members
from activities.replacement.node import NodeActivities as Node
from activities.recovery.data import RecoveryDataActivities as Data
from workflows.recovery.run import Run as Recovery
from workflows.replacement.run import Run
async def procedure(run: Run, recovery: Recovery) -> None:
"""


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["replacement", "recovery"])
def test_import_fails_for_a_compensation_that_no_rollback_runs(kind):
    program = [sys.executable, "-c", FORGOTTEN.format(kind=kind)]
    ended = subprocess.run(program, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "TypeError: no rollback runs undrain_node" in ended.stderr


@pytest.mark.tier("ci")
@pytest.mark.timeout(600)  # without its cache, mypy reads most of the product
def test_mypy_checks_the_input_of_a_step(tmp_path):
    caller = tmp_path / "caller.py"
    caller.write_text(CALLER + "".join(f"    await {call}\n" for call in CALLS))
    program = [sys.executable, "-m", "mypy", caller]
    printed = subprocess.run(program, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    for number, (call, expected) in enumerate(CALLS.items(), start=CALLER.count("\n") + 1):
        errors = [line for line in printed.splitlines() if f"caller.py:{number}: error" in line]
        assert any(expected in line for line in errors) if expected else errors == [], (call, printed)


async def uncordon_node(steps): ...


def test_rollback_lists_only_declared_compensations():
    with pytest.raises(TypeError, match="no step makes uncordon_node due"):
        Saga().close([([uncordon_node], [uncordon_node])])


@pytest.mark.parametrize(
    ("procedure", "lost"),
    [
        (procedure, compensation.__name__)
        for procedure in PROCEDURES
        for compensation in import_module(f"workflows.{procedure}").COMPENSATIONS
    ],
)
def test_procedure_cannot_lose_a_compensation_of_its_own_steps(monkeypatch, procedure, lost):
    module = import_module(f"workflows.{procedure}")
    monkeypatch.setattr(
        module, "COMPENSATIONS", [each for each in module.COMPENSATIONS if each.__name__ != lost]
    )
    with pytest.raises(TypeError, match=f"the rollback of workflows.{procedure} lacks {lost}$"):
        runpy.run_path(Path(module.__file__).with_name("procedures.py"))


def test_no_compensation_is_declared_after_the_rollbacks_were_checked():
    saga = Saga()
    saga.close([])
    with pytest.raises(TypeError, match="uncordon_node is declared after the rollbacks"):
        saga.compensation(undoes=[Node.cordon_node])(uncordon_node)


async def test_rollback_runs_the_due_compensations_in_the_order_of_the_procedure(monkeypatch):
    monkeypatch.setattr("temporalio.workflow.upsert_search_attributes", Mock())
    ran = []

    def compensation(name):
        async def run(_steps):
            ran.append(name)

        run.__name__ = name
        return run

    first, not_due, inherited, last = order = [*map(compensation, ("first", "not_due", "inherited", "last"))]
    steps = Steps(Mock())
    steps.make_due(last, first)
    assert not steps.is_due(not_due)
    await roll_back(steps, order, also_due=[inherited])
    assert (ran, steps.to_undo) == (["first", "inherited", "last"], {})


@pytest.mark.parametrize("saga", [saga_of_replacement, saga_of_recovery], ids=["replacement", "recovery"])
def test_each_compensation_has_the_name_of_an_activity_that_restores(saga):
    """A run remembers a due compensation by its name, and the fault matrices find its activity by that name."""
    names = [compensation.__name__ for compensation in saga.compensations]
    assert names
    assert len(names) == len(set(names))
    assert [name for name in names if name not in ACTIVITIES or not DECLARED[name].restores] == []
