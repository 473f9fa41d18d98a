"""The roles and permissions in docs/threat-model.md match the product."""

import re

import yaml

from replace_etcd.api.authentication import OPEN_PATHS
from replace_etcd.api.tokens import Role
from replace_etcd.models.request import ReplacementRequest
from tests.support.documents import ROOT, page, quoted, rows, section

PAGE = page("threat-model")
API = rows(section(PAGE, "People and tools at the HTTP API"))


def test_each_role_has_a_row() -> None:
    assert {name for who, *_ in API for name in quoted(who)} == set(Role)


def test_routes_that_need_no_token_are_listed() -> None:
    signed = {"/v1/webhooks/pagerduty"}
    assert {path for path in quoted(API[0][1]) if path.startswith("/")} == OPEN_PATHS - signed


def test_the_worker_has_no_permission_on_secrets() -> None:
    granted = yaml.safe_load_all((ROOT / "deploy/kubernetes/rbac.yaml").read_text())
    resources = [name for one in granted for rule in one.get("rules", []) for name in rule["resources"]]
    assert "pods/exec" in resources
    assert "secrets" not in resources


def test_no_request_chooses_an_image_or_a_command() -> None:
    assert not [name for name in ReplacementRequest.model_fields if re.search("image|command", name)]
