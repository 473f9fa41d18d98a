"""GitHub's workflows cannot run here, so they are linted, and compared with the commands that contributors run."""

import os
import re
import subprocess

import pytest
import yaml

from replace_etcd.runtime.programs import Program, installed
from tests.support.clients.binaries import beside_python
from tests.support.repository.documents import ROOT
from tests.support.suite.shards import SHARDS

WORKFLOWS = sorted((ROOT / ".github" / "workflows").iterdir())
JOBS = {name: job for file in WORKFLOWS for name, job in yaml.safe_load(file.read_text())["jobs"].items()}
RELEASE = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())


def needed_by(name: str) -> set[str]:
    """Return the jobs that have to succeed before a job starts."""
    needs = JOBS[name].get("needs", [])
    direct = [needs] if isinstance(needs, str) else needs
    return set(direct).union(*map(needed_by, direct))


@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_workflows() -> None:
    command = [installed(Program.ACTIONLINT) / "actionlint", *WORKFLOWS]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_the_workflow_runs_make_test_and_allows_no_warning() -> None:
    assert JOBS["test"]["steps"][-1] == {"run": "make test ARGS=--max-warnings=0"}


def test_the_workflow_builds_the_site() -> None:
    assert {"run": "make docs"} in JOBS["test"]["steps"]


def test_a_job_may_write_only_for_a_pushed_tag_and_after_every_test() -> None:
    assert RELEASE["permissions"] == {}
    assert RELEASE[True]["push"].keys() == {"tags"}  # YAML reads the key `on` as a boolean
    writers = [name for name, job in RELEASE["jobs"].items() if "write" in job["permissions"].values()]
    assert writers == ["publish-image", "publish-files", "publish-manual"]
    for name in writers:
        assert JOBS[name]["if"] == "github.event_name == 'push'"
        assert needed_by(name) >= {"build", "tests", "replace-member"}


def test_the_jobs_that_publish_build_nothing() -> None:
    steps = [step for name, job in JOBS.items() if name.startswith("publish") for step in job["steps"]]
    assert [step for step in steps if re.search(r"\bmake |docker build", step.get("run", ""))] == []


def test_each_script_of_the_release_is_executable() -> None:
    scripts = re.findall(r"scripts/release/\S+", yaml.safe_dump(RELEASE))
    assert scripts
    assert [script for script in scripts if not os.access(ROOT / script, os.X_OK)] == []


def test_github_accepts_the_form_of_a_bug_report() -> None:
    form = ROOT / ".github/ISSUE_TEMPLATE/bug_report.yml"
    command = [beside_python("check-jsonschema"), "--builtin-schema", "vendor.github-issue-forms", form]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_weekly_job_runs_every_shard() -> None:
    assert JOBS["test-all"]["strategy"]["matrix"]["shard"] == list(SHARDS)
    assert JOBS["test-all"]["steps"][-1]["run"].endswith(" make test-all")


def test_the_weekly_job_has_every_supported_series_of_etcd_and_containerd_1() -> None:
    steps = {step.get("name"): step for step in JOBS["test-all"]["steps"]}
    series = re.findall(r"(3\.\d+)\.\d+", steps["Fetch the releases of etcd"]["run"])
    assert series == ["3.4", "3.5", "3.6", "3.7"]
    assert steps["Install containerd 1.6"]["env"]["VERSION"].startswith("1.6.")


def test_each_action_is_pinned_to_a_commit() -> None:
    actions = [step["uses"] for job in JOBS.values() for step in job.get("steps", []) if "uses" in step]
    assert actions
    assert [action for action in actions if not re.search(r"@[0-9a-f]{40}$", action)] == []
