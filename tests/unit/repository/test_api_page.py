"""docs/team/api.md mentions every role and every kind of problem that the code has."""

import re

from replace_etcd.api.tokens import Role
from tests.support.repository.documents import ROOT, page


def test_every_role_and_problem_is_on_the_page():
    sources = "\n".join(path.read_text() for path in (ROOT / "replace_etcd" / "api").rglob("*.py"))
    kinds = set(re.findall(r'Problem\(\s*(?:\d{3}|[a-z_.]+),\s*"([a-z-]+)"', sources))
    assert len(kinds) > 10
    assert [name for name in sorted({*kinds, *Role}) if f"`{name}`" not in page("team/api")] == []
