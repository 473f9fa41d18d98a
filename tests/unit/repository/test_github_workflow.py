"""GitHub's workflows cannot run here, so they are linted, and compared with the commands that contributors run."""

import re
import subprocess

import pytest
import yaml

from replace_etcd.programs import Program, installed
from tests.support.repository.documents import ROOT
from tests.support.suite.shards import SHARDS

WORKFLOWS = sorted((ROOT / ".github" / "workflows").iterdir())
JOBS = {name: job for file in WORKFLOWS for name, job in yaml.safe_load(file.read_text())["jobs"].items()}


@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_workflows() -> None:
    command = [installed(Program.ACTIONLINT) / "actionlint", *WORKFLOWS]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_the_workflow_runs_make_test_and_allows_no_warning() -> None:
    assert JOBS["test"]["steps"][-1] == {"run": "make test ARGS=--max-warnings=0"}


def test_the_weekly_job_runs_every_shard() -> None:
    assert JOBS["test-all"]["strategy"]["matrix"]["shard"] == list(SHARDS)
    assert JOBS["test-all"]["steps"][-1]["run"].endswith(" make test-all")


def test_the_weekly_job_has_every_supported_series_of_etcd_and_containerd_1() -> None:
    steps = {step.get("name"): step for step in JOBS["test-all"]["steps"]}
    series = re.findall(r"(3\.\d+)\.\d+", steps["Fetch the releases of etcd"]["run"])
    assert series == ["3.4", "3.5", "3.6", "3.7"]
    assert steps["Install containerd 1.6"]["env"]["VERSION"].startswith("1.6.")


def test_each_action_is_pinned_to_a_commit() -> None:
    actions = [step["uses"] for job in JOBS.values() for step in job["steps"] if "uses" in step]
    assert actions
    assert [action for action in actions if not re.search(r"@[0-9a-f]{40}$", action)] == []
