"""The roles and permissions in docs/team/threat-model.md match the product."""

import re

import yaml

from replace_etcd.api.authentication import OPEN_PATHS
from replace_etcd.api.tokens import Role
from replace_etcd.models.request import ReplacementRequest
from tests.support.repository.documents import ROOT, page, quoted, rows, section
from tests.support.rights.rbac import RULES, rights_of

PAGE = page("team/threat-model")
API = rows(section(PAGE, "People and tools at the HTTP API"))


def test_each_role_has_a_row() -> None:
    assert {name for who, *_ in API for name in quoted(who)} == set(Role)


def test_routes_that_need_no_token_are_listed() -> None:
    signed = {"/v1/webhooks/pagerduty"}
    assert {path for path in quoted(API[0][1]) if path.startswith("/")} == OPEN_PATHS - signed


def granted() -> set[tuple[str, str]]:
    """The verb and the resource of every permission in deploy/kubernetes."""
    files = (ROOT / "deploy/kubernetes").rglob("*.yaml")
    roles = [one for file in files for one in yaml.safe_load_all(file.read_text()) if one["kind"] in RULES]
    rights = [right for role in roles for right in rights_of(role)]
    return {(right.verb, f"{right.resource}/{right.subresource}".rstrip("/")) for right in rights}


def test_the_worker_has_no_permission_on_secrets() -> None:
    resources = {resource for _, resource in granted()}
    assert "pods/exec" in resources
    assert not {"secrets", "*"} & resources


def test_each_permission_that_changes_something_has_a_row() -> None:
    changes = {
        f"{verb} {resource}"
        for verb, resource in granted()
        if verb not in ("get", "list", "watch") or resource == "pods/exec"
    }
    table = rows(section(PAGE, "What the permissions amount to"))
    assert {name for permission, *_ in table for name in quoted(permission)} == changes


def test_no_request_chooses_an_image_or_a_command() -> None:
    assert not [name for name in ReplacementRequest.model_fields if re.search("image|command", name)]
