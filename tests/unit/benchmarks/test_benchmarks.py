"""The benchmarks' evaluation, tested on made-up observations: intervals, waits, requests, tables and the picture."""

import json
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks import audit, drawing, report, tables, windows
from benchmarks.models import Machine, Measurement, Replacements, Span, current_commit
from benchmarks.witness import Life, Seen
from lab.fixture.names import NAMESPACE
from lab.models import Member

HERE = Machine(
    processor="one",
    cores=2,
    memory_gib=8,
    kernel="6",
    python="3.11",
    temporal="1",
    measured_at=datetime(2026, 1, 1, tzinfo=UTC),
    load=0,
)


def member(identity: str, *, started: bool = True, learner: bool = False) -> Member:
    return Member(id=identity, name=identity if started else "", started=started, learner=learner)


WHOLE = [member("a"), member("b"), member("c")]
REJOINED = [member("a"), member("b"), member("d")]


def test_each_deletion_of_the_pdb_opens_an_interval_that_ends_with_the_run_at_the_latest() -> None:
    changes = [(0.0, True), (12.0, False), (15.0, True), (18.0, False)]
    found = windows.without_budget(changes, begin=10, end=20)
    assert [(span.begin, span.end) for span in found] == [(2, 5), (8, 10)]


def test_without_tolerance_from_the_removal_until_three_voters_are_started() -> None:
    listed = [member("a"), member("b"), member("d", started=False)]
    learning = [member("a"), member("b"), member("d", learner=True)]
    lists = [(10.0, WHOLE), (12.0, WHOLE[:2]), (13.0, listed), (14.0, learning), (16.0, REJOINED)]
    spans, never = windows.without_tolerance(lists, "c", begin=10, end=30)
    assert [(span.begin, span.end) for span in spans] == [(2, 6)]
    assert not never


def test_the_interval_without_tolerance_lasts_to_the_end_if_the_third_voter_never_starts() -> None:
    spans, never = windows.without_tolerance([(10.0, WHOLE), (12.0, WHOLE[:2])], "c", begin=10, end=30)
    assert [(span.begin, span.end) for span in spans] == [(2, 20)]
    assert never


def test_a_failed_member_that_is_never_removed_leaves_no_fault_tolerated() -> None:
    assert windows.without_tolerance([(10.0, WHOLE)], "c", begin=10, end=30) == ([], True)


def test_waits_are_computed_from_the_life_cycles_of_the_pods() -> None:
    seen = Seen()
    seen.lives["1"] = Life("kube-etcd-2", NAMESPACE, "node-3", ending=20, gone=21)
    seen.lives["2"] = Life("kube-etcd-2", NAMESPACE, "node-3", scheduled=30, ready=33, ending=36, gone=37)
    seen.lives["3"] = Life("kube-etcd-2", NAMESPACE, "node-3", scheduled=37, ready=40)
    seen.lives["4"] = Life("etcd-utility-2", NAMESPACE, "node-3", created=15, ready=16, ending=24, gone=26)
    seen.lives["5"] = Life("kube-apiserver-0", NAMESPACE, "node-3", ending=21, gone=22)
    seen.members = [(0, WHOLE), (22, WHOLE[:2]), (34, REJOINED)]
    assert windows.waits(seen, "kube-etcd-2", "etcd-utility-2", "node-3") == {
        "eviction of the failed pod": 1,
        "eviction of the node's other pods": 1,
        "start of the utility Pod": 1,
        "end of the utility Pod": 2,
        "start and catch-up of the new member": 4,
        "restart with its old flag": 4,
    }


def event(agent: str, uri: str, second: int, stage: str = "ResponseComplete", **more: object) -> str:
    moment = f"2026-01-01T00:00:{second:02d}.000000Z"
    given = {"userAgent": agent, "requestURI": uri, "verb": "get", "stage": stage, **more}
    return json.dumps(given | {"requestReceivedTimestamp": moment, "stageTimestamp": moment})


def test_requests_are_counted_by_their_client_and_a_watch_once(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    pods = {"resource": "pods", "subresource": "exec", "name": "kube-etcd-0"}
    add = "/api/v1/exec?container=c&command=etcdctl&command=member&command=add"
    lines = [
        event("kubectl/v1.34", "/api/v1/pods", 1, objectRef={"resource": "pods"}),
        event(
            "OpenAPI-Generator/37", "/w", 2, "ResponseStarted", auditID="w", objectRef={"resource": "pods"}
        ),
        event("OpenAPI-Generator/37", "/w", 2, auditID="w", objectRef={"resource": "pods"}),
        event("OpenAPI-Generator/37", add, 3, objectRef=pods),
        event("OpenAPI-Generator/37", add, 7, objectRef=pods),
        event("OpenAPI-Generator/37", "/late", 50),
    ]
    log.write_text("\n".join(lines) + "\n")
    begin = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    found = audit.requests(log, "openapi-generator", begin, begin + 30)
    assert audit.by_verb(found) == {"exec etcdctl": 2, "get pods": 1}
    assert audit.refused_additions(found) == {"etcd's HealthInterval": 4.0}


def test_overlapping_probes_are_counted_once() -> None:
    def probe(second: float, endpoint: str, seconds: float) -> audit.Request:
        words = ("etcdctl", f"--endpoints={endpoint}", "endpoint", "status")
        return audit.Request("us", "get", "pods/exec", "kube-etcd-0", 101, second, second + seconds, words)

    silent, own = "https://kube-etcd-2.kube-etcd:2379", "https://127.0.0.1:2379"
    found = [
        probe(1, silent, 2),
        probe(1.5, silent, 2),
        probe(1, own, 9),
        probe(5, silent, 1),
        probe(8, silent, 1),
    ]
    assert audit.silent_probes(found, "kube-etcd-2", 0, 7) == 3.5
    assert audit.silent_probes(found, "kube-etcd-0", 0, 7) == 0
    assert audit.in_commands(found, 0, 7) == 6


def walk(way: str, seconds: float, **fields: object) -> Measurement:
    steps = [Span(name="preflight", begin=0, end=seconds / 2)]
    away = [Span(name="no PodDisruptionBudget", begin=0, end=seconds)] if way in "ab" else []
    return Measurement.model_validate(
        {"way": way, "seconds": seconds, "steps": steps, "without_budget": away, **fields}
    )


RESULT = Replacements(
    machine=HERE,
    kubernetes="v1",
    etcd="3.5",
    replica="kube-etcd-2",
    fault="corrupt-wal",
    pod_management="OrderedReady",
    database_size=0,
    noop_seconds=[0.05],
    walks=[
        walk("a", 40, never_tolerant=True),
        walk("b", 50, restarts=2),
        walk("c", 20, activities=20, waits={"eviction": 18.0}),
        walk("c", 22, activities=20, waits={"eviction": 18.0}),
        walk("c", 60, activities=20, waits={"eviction": 18.0}),
        walk("d", 18, activities=18),
        walk("e", 1, write_gap=0.1),
    ],
)


def test_the_comparison_names_its_columns_and_shows_median_and_range() -> None:
    text = "\n".join(tables.replacement(RESULT))
    assert "| runbook as written | completed runbook | replace-etcd |" in text
    assert "| total, s | 40 | 50 | 22 (20-60) |" in text
    assert "never regained in 1 of 1" in text


def test_the_documents_show_the_stored_results() -> None:
    blocks = tables.blocks(tables.current())
    for document in (tables.DOCUMENT, report.README):
        text = document.read_text()
        assert "<!-- end -->" in text
        assert tables.fill(text, blocks) == text, "run: make bench-report"


def test_old_results_and_results_without_a_commit_are_left_out(tmp_path: Path) -> None:
    for name, hours, commit in (
        ("newest", 0, "a"),
        ("recent", 23, "b"),
        ("old", 25, "c"),
        ("unnamed", 0, ""),
    ):
        changes = {"measured_at": HERE.measured_at - timedelta(hours=hours), "commit": commit}
        result = RESULT.model_copy(update={"machine": HERE.model_copy(update=changes)})
        (tmp_path / f"{name}.json").write_text(result.model_dump_json())
    assert tables.current(tmp_path).keys() == {"newest", "recent"}


def test_each_stored_result_can_be_shown_alone_with_its_command_and_commit() -> None:
    for name, text in tables.current(within=timedelta.max).items():
        shown = tables.blocks({name: text})["report"]
        assert "`make bench-" in shown, name
        assert f"commit `{json.loads(text)['machine']['commit']}`" in shown, name


def test_the_report_refuses_results_measured_with_uncommitted_changes(tmp_path: Path) -> None:
    (tmp_path / "clean.json").write_text(json.dumps({"machine": {"commit": "abc1234"}}))
    report.require_clean_commits(tmp_path)
    (tmp_path / "fleet.json").write_text(json.dumps({"machine": {"commit": "abc1234-dirty"}}))
    with pytest.raises(SystemExit, match=r"uncommitted changes: fleet.json \(abc1234-dirty\)\."):
        report.require_clean_commits(tmp_path)


@pytest.mark.needs("git")
@pytest.mark.parametrize(
    ("changed", "is_dirty"), [("benchmarks/results/fleet.json", False), ("worker.py", True)]
)
def test_changed_code_makes_a_commit_dirty_but_a_new_result_does_not(
    tmp_path: Path, changed: str, is_dirty: bool
) -> None:
    file = tmp_path / changed
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("old")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for arguments in (["init"], ["add", "."], ["commit", "--message", "test"]):
        subprocess.run([*git, *arguments], cwd=tmp_path, check=True, capture_output=True)
    file.write_text("new")
    assert current_commit(tmp_path).endswith("-dirty") == is_dirty


@pytest.mark.parametrize("way", "bcd")
def test_the_picture_shows_the_median_run_of_each_way(way: str) -> None:
    tree = ElementTree.fromstring(drawing.draw(RESULT))  # noqa: S314 - our own
    words = " ".join(element.text or "" for element in tree.iter())
    found = drawing.median_run(RESULT.walks, way)
    assert found is not None
    assert drawing.SHOWN[way] in words
    assert f"{found.seconds:.1f} s" in words
