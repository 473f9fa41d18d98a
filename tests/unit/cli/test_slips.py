"""An ordinary mistake on the command line, or in a setting, gets its cause and the next step in a few lines."""

import json
import os
import shlex
import sys
from unittest import mock

import pytest
import trustme
from structlog.testing import capture_logs
from typer.testing import CliRunner

from replace_etcd.api import tokens
from replace_etcd.cli import invocation
from replace_etcd.cli.app import app
from replace_etcd.runtime import logs
from replace_etcd.settings import Settings
from replace_etcd.shared_worker import serving
from replace_etcd.shared_worker.monitoring import collector
from tests.support.network.addresses import refused_address
from tests.support.waiting import until

HUGE = 300 * 2**20


@pytest.fixture(autouse=True)
def _own_environment(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(logs, "start", lambda: None)
    with (tmp_path / "huge").open("wb") as file:
        file.truncate(HUGE)
    tokens.add(tmp_path / "tokens", tokens.new_token("ann", ["read"])[1])
    of_the_suite = {name: value for name, value in os.environ.items() if name.startswith("TEST_")}
    with refused_address() as nobody:
        own = {"HOME": str(tmp_path), "TEMPORAL_ADDRESS": nobody, "REPLACE_ETCD_API_TOKENS_FILE": "tokens"}
        with mock.patch.dict(os.environ, of_the_suite | own, clear=True):
            yield
    invocation.begin(invocation.PROGRAM, [])


def error_of(line):
    """Run a command line, which may begin with variables, and return its short error."""
    words = shlex.split(line)
    while words[0].partition("=")[0].isupper():
        name, _, value = words.pop(0).partition("=")
        os.environ[name] = value
    ended = CliRunner().invoke(app, words)
    assert isinstance(ended.exception, SystemExit), ended.output
    assert len(ended.stderr.splitlines()) <= 4, ended.stderr
    return ended.stderr


@pytest.mark.parametrize(
    ("line", "limit"),
    [
        ("diagnose --kubeconfig huge", 16),
        ("diagnose --kubeconfig /dev/zero", 16),
        ("start --input @huge", 4),
        ("audit import huge", 256),
        ("list --config-file huge", 4),
        ("TEMPORAL_TLS_SERVER_CA_CERT_PATH=huge list", 4),
        ("TEMPORAL_TLS_CLIENT_CERT_PATH=huge TEMPORAL_TLS_CLIENT_KEY_PATH=tokens list", 4),
        ("REPLACE_ETCD_ENCRYPTION_KEYS_FILE=huge list", 4),
        ("api token ann --role read --file huge", 4),
        ("REPLACE_ETCD_API_TOKENS_FILE=huge api", 4),
        ("REPLACE_ETCD_API_PAGERDUTY_SECRETS_FILE=huge api", 4),
        ("REPLACE_ETCD_API_TLS_CERTIFICATE=huge REPLACE_ETCD_API_TLS_KEY=tokens api", 4),
    ],
)
def test_file_that_a_flag_or_a_setting_names_has_a_size_limit(line, limit):
    assert f"larger than the limit of {limit} MiB; check that this is the right file" in error_of(line)


@pytest.mark.parametrize(
    ("cluster", "user"),
    [
        ({"certificate-authority": "huge"}, {}),
        ({}, {"tokenFile": "huge"}),
        ({}, {"client-certificate": "huge", "client-key": "tokens"}),
        ({}, {"client-certificate": "ca.pem", "client-key": "huge"}),
        ({}, {"exec": {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "false"}}),
    ],
)
def test_file_that_a_kubeconfig_leads_to_has_a_size_limit(tmp_path, cluster, user):
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.pem")
    kubeconfig = {
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [
            {"name": "a", "cluster": {"server": f"https://{os.environ['TEMPORAL_ADDRESS']}"} | cluster}
        ],
        "users": [{"name": "a", "user": user}],
    }
    (tmp_path / "config").write_text(json.dumps(kubeconfig))
    assert "larger than the limit of 4 MiB" in error_of("KUBERC=huge diagnose --kubeconfig config")


@pytest.mark.parametrize("command", ["audit list", "audit migrate", "api"])
def test_audit_in_postgresql_names_its_extra(monkeypatch, command):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    said = error_of(
        f"REPLACE_ETCD_AUDIT=postgresql://ann:hunter2@{os.environ['TEMPORAL_ADDRESS']}/a {command}"
    )
    assert "install replace-etcd again, with the extra postgres" in said
    assert "hunter2" not in said


async def test_worker_logs_a_missing_extra_and_reports_it_as_a_metric(monkeypatch):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with capture_logs() as logged:
        async with serving._checked_audit(Settings(audit="postgresql:///audit")) as audit:

            async def has_logged():
                return logged

            await until(has_logged)
            assert await collector._read_audit(audit) == {collector.AUDIT_UNWRITABLE: {"": 1}}
    assert "with the extra postgres" in logged[0]["reason"]


@pytest.mark.parametrize("url", ["sqlite://audit.db", "postgresql://ann:hunter2/audit", "audit.db"])
def test_misspelled_url_of_the_audit_gets_an_example(url):
    said = error_of(f"REPLACE_ETCD_AUDIT={url} audit list")
    assert ("such as sqlite:////path/audit.db" in said, "hunter2" in said) == (True, False)


@pytest.mark.parametrize(
    ("line", "said", "not_said"),
    [
        ("retry milvus", "Did you mean 'resolve retry'?", "Traceback"),
        ("cancel milvus", "Did you mean 'abort'?", "Traceback"),
        ("version", "Did you mean '--version'?", "Traceback"),
        ("resolve milvus retry", "'milvus' is not one of 'retry', 'abandon'", "Value error"),
        ("start User_Cluster", "must consist of lower-case letters", "the fields are"),
        ("""start milvus --input '{"colour": 1}'""", "the fields are", "lower-case"),
        ("start milvus --by ann", "Temporal does not answer", "No such option"),
        ("lab status --dir .", "name the --dir of `replace-etcd lab up`", "socket"),
    ],
)
def test_slip_on_the_command_line_gets_what_was_meant(line, said, not_said):
    error = error_of(line)
    assert (said in error, not_said in error) == (True, False), error
