"""No function can stop a pod unless it has passed the guard, or this file says why no serving member is concerned."""

import ast
import re

from tests.unit.repository.test_ways_out import PRODUCT, sources

STOPS = re.compile(
    r"guarded_delete\((?![^()]*\bCLAIM\b)|cluster\.delete\(POD|cluster\.evict\b|lifecycle\.delete\(|in_place\.stop\("
    r"|\b(scaled_to_zero|END_ETCD)\b|(held_pod\.|await )hold\(|recreate_on_node\(|\.delete_and_release\("
    r"|self\._(delete|delete_stuck|until_back|try_template|restart)\("
)
GUARDS = re.compile(r"await (self\._)?(prepare_stop|until_safe_to_\w+|until_free_to_stop|pass_guard)\(")
EXEMPT = {}


def unguarded(source):
    """Return the functions and methods in which a stop comes before any guard."""
    found = []
    for node in ast.parse(source).body:
        for function in node.body if isinstance(node, ast.ClassDef) else [node]:
            if isinstance(function, ast.AsyncFunctionDef):
                body = ast.unparse(function.body)
                if (stop := STOPS.search(body)) and not GUARDS.search(body, 0, stop.start()):
                    found.append(function.name)
    return found


def test_every_stop_follows_the_guard():
    found = {
        f"{path.removeprefix('replace_etcd/').removesuffix('.py')}:{name}"
        for path, source in sources(*PRODUCT).items()
        if not path.startswith("workflows/")
        for name in unguarded(source)
    }
    assert found == {name for names in EXEMPT.values() for name in names}


def test_guard_after_the_stop_does_not_count():
    stop, guard = "await guarded_delete(tools, permit, POD, pod)", "await prepare_stop()"
    assert unguarded(f"async def late(): {stop}; {guard}\nasync def early(): {guard}; {stop}") == ["late"]
