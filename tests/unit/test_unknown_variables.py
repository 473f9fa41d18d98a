"""A variable with our prefix that is no setting gets a warning."""

import json
import os
import re
import subprocess
import sys

import pytest
from typer.testing import CliRunner

from replace_etcd.cli import app
from replace_etcd.kubernetes.waits import GATE_VARIABLE
from replace_etcd.shared_worker.unknown_variables import PREFIX, warnings_about
from tests.support.repository.documents import PAGES, ROOT

TYPO = {"REPLACE_ETCD_REQUIRE_APPROVALS": "true"}


@pytest.mark.parametrize(
    ("given", "nearest"),
    [
        ("REQUIRE_APPROVALS", "REQUIRE_APPROVAL"),
        ("require-approval", "REQUIRE_APPROVAL"),
        ("API_REQUIRE_APPROVAL", "REQUIRE_APPROVAL"),
        ("ALERT_ACTION", "API_ALERT_ACTION"),
        ("ENCRYPTION_KEY_FILE", "ENCRYPTION_KEYS_FILE"),
        ("encryption_keys_file", "ENCRYPTION_KEYS_FILE"),
        ("METRICS_PORT", "METRICS_ADDRESS"),
    ],
)
def test_warning_names_the_nearest_setting_and_no_value(given, nearest):
    (warning,) = warnings_about({PREFIX + given: "a secret"})
    assert (warning.split()[0], warning.split()[-1]) == (PREFIX + given, PREFIX + nearest)
    assert "a secret" not in warning


@pytest.mark.parametrize("service", ["REPLACE_ETCD", "REPLACE_ETCD_API", "REPLACE_ETCD_PROD_METRICS"])
def test_variables_of_a_service_are_no_typos(service):
    ports = [
        f"PORT_80_{protocol}{part}"
        for protocol in ("TCP", "UDP")
        for part in ("", "_PROTO", "_PORT", "_ADDR")
    ]
    names = ["SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP_ALT", "PORT", *ports]
    assert warnings_about({f"{service}_{name}": "tcp://[2001:db8::1]:80" for name in names}) == []


def test_variables_of_the_manual_and_the_installations_are_known():
    files = [*PAGES, ROOT / "CONTRIBUTING.md", *ROOT.glob("deploy/**/*.*")]
    names = [name for file in files for name in re.findall(r"\b(REPLACE_ETCD_\w+)[=:`]", file.read_text())]
    names = [name for name in names if name != GATE_VARIABLE]  # a variable of a Pod, which a run sets
    assert warnings_about(dict.fromkeys([*names, "replace_etcd_require_approval"], "")) == []


def test_command_warns_once_and_keeps_its_output(tmp_path):
    environment = TYPO | {"REPLACE_ETCD_AUDIT": f"sqlite:///{tmp_path}/audit.db"}
    done = CliRunner().invoke(app, ["audit", "list", "--json"], env=environment)
    assert (done.exit_code, json.loads(done.stdout)["items"]) == (0, [])
    assert done.stderr.count(*warnings_about(TYPO)) == 1


@pytest.mark.tier("ci")
@pytest.mark.parametrize("server", ["worker", "api"])
def test_server_warns_in_its_log(server):
    """An invalid setting ends the server before it connects to anything."""
    environment = os.environ | TYPO | {"REPLACE_ETCD_API_BURST": "0"}
    command = [sys.executable, "-m", "replace_etcd.cli", server]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    lines = [json.loads(line) for line in done.stderr.splitlines()]
    assert [line["event"] for line in lines if line["level"] == "warning"] == warnings_about(TYPO)
