"""docs/api.md mentions every route, setting, role and kind of problem that the code has."""

from __future__ import annotations

import re
from pathlib import Path

from replace_etcd.api.settings import ApiSettings
from replace_etcd.api.tokens import Role
from tests.support.clients.api import Api

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs" / "api.md").read_text()
SOURCES = "\n".join(path.read_text() for path in (ROOT / "replace_etcd" / "api").rglob("*.py"))


def test_every_setting_role_and_problem_is_in_the_guide() -> None:
    shown = dict(re.findall(r"^#REPLACE_ETCD_API_(\w+)=(\S*)", GUIDE, re.MULTILINE))
    assert shown.keys() == {name.upper() for name in ApiSettings.model_fields}
    assert ApiSettings(**{name.lower(): text for name, text in shown.items() if text}) == ApiSettings()
    assert all(f"`{role}`" in GUIDE for role in Role)
    kinds = set(re.findall(r'Problem\(\s*(?:\d{3}|[a-z_.]+),\s*"([a-z-]+)"', SOURCES))
    assert len(kinds) > 10
    assert not [kind for kind in sorted(kinds) if f"`{kind}`" not in GUIDE]


async def test_every_route_is_in_the_guide(api: Api) -> None:
    paths = (await api.get("/openapi.json", None)).json()["paths"]
    for path in paths:
        last = path.replace("{id}", "ID").removeprefix("/v1/replacements/ID")
        assert last in GUIDE, path
