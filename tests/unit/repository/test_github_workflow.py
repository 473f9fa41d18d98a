"""GitHub's workflow cannot run here, so it is linted, and compared with the command that contributors run."""

import re
import subprocess

import pytest
import yaml

from replace_etcd.programs import Program, installed
from tests.support.repository.documents import ROOT

WORKFLOWS = sorted((ROOT / ".github" / "workflows").iterdir())
STEPS = yaml.safe_load((ROOT / ".github/workflows/test.yml").read_text())["jobs"]["test"]["steps"]


@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_workflows() -> None:
    command = [installed(Program.ACTIONLINT) / "actionlint", *WORKFLOWS]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_the_workflow_runs_make_test_and_allows_no_warning() -> None:
    assert STEPS[-1] == {"run": "make test ARGS=--max-warnings=0"}


def test_each_action_is_pinned_to_a_commit() -> None:
    actions = [step["uses"] for step in STEPS if "uses" in step]
    assert actions
    assert [action for action in actions if not re.search(r"@[0-9a-f]{40}$", action)] == []
