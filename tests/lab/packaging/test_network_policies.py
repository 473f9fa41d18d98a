"""Tests which connections the NetworkPolicies of `deploy/kubernetes` allow, with the kernel enforcing them."""

import asyncio
import json
import subprocess
import sys

import pytest

from lab.namespaces import isolation
from tests.support.repository.documents import ROOT

pytestmark = pytest.mark.tier("ci")

DNS, HTTPS, TRACES, AUDIT, API_SERVER, TEMPORAL = 53, 443, 4318, 5432, 6443, 7233
PROBES = API = 8080
METRICS = 9090


@pytest.mark.needs("namespaces", "iptables")
def test_pods_reach_their_dependencies_and_unrelated_pods_cannot_reach_them() -> None:
    command = [*asyncio.run(isolation()), sys.executable, "-m", "tests.support.rights.network_policies"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr
    reached = json.loads(done.stdout)
    assert {PROBES, METRICS} <= set(reached.pop("node to worker"))
    assert API in reached.pop("node to api")
    assert reached == {
        "worker to world": [DNS, HTTPS, TRACES, AUDIT, API_SERVER, TEMPORAL],
        "api to world": [DNS, HTTPS, AUDIT, TEMPORAL],
        "worker to DNS": True,
        "api to DNS": True,
        "worker to another UDP port": False,
        "api to another UDP port": False,
        "monitoring to worker": [PROBES, METRICS],
        "monitoring to api": [API],
        "stranger to worker": [],
        "stranger to api": [],
    }
