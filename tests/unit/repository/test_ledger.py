"""The ledger fails a run in which a step or a remedy did not run, and only such a run."""

import os
import subprocess
import sys

import pytest
from temporalio.api.history.v1 import HistoryEvent

from tests.support.scripted.declared import DECLARED
from tests.support.suite.ledger import not_in_ci, remedies, steps

REMEDIES = """
import subprocess, sys
import pytest

BUILD = '''
from replace_etcd.models.commands import OtherProgram
from replace_etcd.models.remedy import Remedy
def remedy(): return Remedy.of("do this", OtherProgram(words=["echo", "repair", "etcd-1"]))
print(remedy().commands[0])
'''

def printed():
    return subprocess.check_output([sys.executable], input=BUILD, text=True)

@pytest.mark.carries_out("__main__.remedy")
def test_runs_it():
    subprocess.run(printed(), shell=True, check=True)

@pytest.mark.carries_out("__main__.remedy")
def test_runs_another_command():
    subprocess.run(printed().replace("etcd-1", "etcd-2"), shell=True, check=True)
"""


@pytest.mark.tier("ci")
def test_a_run_of_passing_tests_fails_for_what_did_not_run(tmp_path):
    (tmp_path / "test_remedies.py").write_text(REMEDIES)
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--require-every-step", "test_remedies.py"],
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(remedies.ROOT)},
        capture_output=True,
        text=True,
        timeout=150,
        check=False,
    )
    assert (run.returncode, "2 passed" in run.stdout) == (1, True), run.stdout + run.stderr
    assert "test_runs_another_command ran no command of __main__.remedy" in run.stdout
    assert "test_runs_it ran no command" not in run.stdout
    assert "no test has executed renew_lost_volumes\n" in run.stdout
    assert "no test has executed uncordon_node in a rollback\n" in run.stdout
    assert "no test of this run has carried out diagnosis." in run.stdout


def test_a_remedy_that_is_only_declared_does_not_count():
    every = not_in_ci.LISTED | {"new"}
    assert not_in_ci.problems(every, carried_out={"new"}, declared=every) == []
    assert not_in_ci.problems(every, carried_out=set(), declared=every) == [
        "no test of this run has carried out new"
    ]


@pytest.mark.parametrize(
    ("remedy", "has_commands"),
    [
        ('Remedy.of("do this", command)', True),
        ('Remedy.of("do this", *commands).then_start_again()', True),
        ('manifest.remedy_to_edit("do this", command)', True),
        ('Remedy.of("do this").then("do that", command)', True),
        ('Remedy.of("do this").then("do that")', False),
        ("remedy.with_commands(command)", True),
    ],
)
def test_a_function_is_a_builder_only_if_its_remedy_has_commands(remedy, has_commands):
    found = remedies.builders_in("replace_etcd/area/module.py", f"def remedy(): return {remedy}")
    assert found == ({"area.module.remedy"} if has_commands else set())


def test_remedies_with_commands_have_public_names():
    """The marks `carries_out` name these functions."""
    names = remedies.builders()
    assert "diagnosis.advice.combined.remedy_to_run_repair" in names
    assert {name for name in names if "._" in name} == set()


def test_only_completed_steps_count():
    def scheduled(number, name, phase):
        input = {"payloads": [{"data": f'{{"fence":{{"phase":"{phase}"}}}}'.encode()}]}
        step = {"activity_type": {"name": name}, "input": input}
        return HistoryEvent(event_id=number, activity_task_scheduled_event_attributes=step)

    def ended(number, how):
        return HistoryEvent(**{f"activity_task_{how}_event_attributes": {"scheduled_event_id": number}})

    history = [
        *(scheduled(1, "stop_members", "stopping"), ended(1, "completed")),
        *(scheduled(2, "switch_data", "switching"), ended(2, "started"), ended(2, "failed")),
        *(scheduled(3, "drain_node", "draining"), ended(3, "started"), ended(3, "canceled")),
        *(scheduled(4, "start_members", "rolling_back"), ended(4, "completed")),
    ]
    assert steps.completed_in(history) == {"stop_members", "start_members", "start_members in a rollback"}


def test_every_exempt_step_exists():
    assert steps.CHANGE_NOTHING - set(DECLARED) == set()


@pytest.mark.parametrize(
    ("executed", "is_run"),
    [
        ("/bin/sh -c cd /tmp && kubectl -n a exec p -- etcdctl member remove 8e9e", True),
        ("/opt/kubectl --kubeconfig=k -n a exec p -- etcdctl member remove 8e9e", True),
        ("kubectl -n a exec p -- etcdctl member list", False),
        ("kubectl -n b exec p -- etcdctl member remove 8e9e", False),
    ],
)
def test_a_command_may_gain_options_and_values_but_not_differ(executed, is_run):
    assert remedies.is_run_by("kubectl -n a exec p -- etcdctl member remove <ID>", executed) == is_run
