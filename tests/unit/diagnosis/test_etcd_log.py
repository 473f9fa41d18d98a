"""Parsing of etcd's log, tested on logs that real members wrote (`capture_etcd_logs.py`) and on misleading text."""

import json

import pytest

from lab.binaries import distributed_etcd_folder, etcd_assets
from replace_etcd.diagnosis.evidence import etcd_messages as messages
from replace_etcd.diagnosis.evidence.etcd_log import LogFinding, is_etcd_log, last_error, last_lines, read_log
from replace_etcd.diagnosis.evidence.etcd_messages import CURED_BY_REPLACEMENT, LoggedCause
from replace_etcd.diagnosis.observation.replica import TAIL_LINES
from tests.unit.diagnosis.real_logs import LOGS, RELEASES

# The expected problem by prefix of the scenario's name. The longest prefix wins.
PROVOKED = {
    "address": LoggedCause.ADDRESS,
    "certificate": LoggedCause.CERTIFICATE,
    "configuration file": LoggedCause.CONFIGURATION,
    "console format, database": LoggedCause.DAMAGED_DATABASE,
    "console format, read-only": LoggedCause.READ_ONLY_VOLUME,
    "data differs": LoggedCause.DATA_DIFFERS,
    # The initial corruption check stops the starting member, whichever of the two members has the wrong data.
    "data of a peer differs": LoggedCause.DATA_DIFFERS,
    "data of the newest release": LoggedCause.VERSION,
    "database": LoggedCause.DAMAGED_DATABASE,
    "flag": LoggedCause.CONFIGURATION,
    "locked": LoggedCause.DATA_LOCKED,
    "log": LoggedCause.DAMAGED_LOG,
    "name": LoggedCause.NAME_RESOLUTION,
    "other cluster": LoggedCause.OTHER_CLUSTER,
    "peers unreachable": LoggedCause.PEERS_UNREACHABLE,
    "permission": LoggedCause.PERMISSION,
    # etcd treats a directory that it cannot list as empty, and logs nothing about it.
    "permission on the log's directory, with peers": LoggedCause.DATA_LOST,
    "read-only volume": LoggedCause.READ_ONLY_VOLUME,
    "removed": LoggedCause.REMOVED,
    "removed and wiped": LoggedCause.DATA_LOST,
    "restored from an old copy": LoggedCause.DATA_LOST,
    "snapshots": LoggedCause.DAMAGED_SNAPSHOT,
    "too few file descriptors": LoggedCause.RESOURCE_LIMIT,
    "too little": LoggedCause.OUT_OF_MEMORY,
    "variable": LoggedCause.CONFIGURATION,
    "volume": LoggedCause.VOLUME_FULL,
    "wiped": LoggedCause.DATA_LOST,
}
# If etcd survives one of these, its only problem is that the scenario has no peers.
SURVIVABLE = ("log ", "snapshots ", "permission on the snapshot files", "data of the newest release")
# Releases that log a different problem than the scenario provokes.
EXCEPTIONS = {
    ("3.4.", "console format"): LoggedCause.CONFIGURATION,  # it has no --log-format
    ("3.5.", "console format"): LoggedCause.CONFIGURATION,
    ("3.4.", "too little memory"): LoggedCause.RESOURCE_LIMIT,  # it cannot start a thread
    (
        "3.4.23 with zap",
        "certificate expired",
    ): LoggedCause.PEERS_UNREACHABLE,  # its first probe names no error
}


def zap(level, message, **fields):
    return (
        json.dumps({"level": level, "ts": 1, "caller": "etcdserver/server.go:1", "msg": message, **fields})
        + "\n"
    )


def log(scenario, release=RELEASES[-1]):
    return LOGS[release][scenario]["log"]


def provoked(release, scenario):
    if (release, scenario) == ("3.4.23 with zap", "permission on the log's directory"):
        return None  # etcd crashes on a nil pointer while it reports the error
    for (series, beginning), logged_cause in EXCEPTIONS.items():
        if release.startswith(series) and scenario.startswith(beginning):
            return logged_cause
    if scenario.startswith(SURVIVABLE) and LOGS[release][scenario]["exit_code"] is None:
        return LoggedCause.PEERS_UNREACHABLE
    return PROVOKED[max((beginning for beginning in PROVOKED if scenario.startswith(beginning)), key=len)]


@pytest.mark.parametrize("release", RELEASES)
def test_each_provoked_problem_is_recognised_and_is_fatal_if_etcd_exited(release):
    failures = {name: run for name, run in LOGS[release].items() if not name.startswith("healthy")}
    findings = {name: read_log(run["log"]) for name, run in failures.items()}

    assert {
        name: finding and (finding.logged_cause, finding.fatal) for name, finding in findings.items()
    } == {
        name: (logged_cause := provoked(release, name)) and (logged_cause, run["exit_code"] is not None)
        for name, run in failures.items()
    }
    assert all(0 < len(f.quote) <= 200 and f.quote.isprintable() for f in findings.values() if f)


def test_every_release_was_recorded_in_every_scenario():
    assert {release[:3] for release in RELEASES} == {"3.4", "3.5", "3.6", "3.7"}
    assert len({frozenset(scenarios) for scenarios in LOGS.values()}) == 1


@pytest.mark.parametrize("release", RELEASES)
def test_healthy_members_give_no_fatal_finding(release):
    for scenario in (name for name in LOGS[release] if name.startswith("healthy")):
        finding = read_log(log(scenario, release))
        assert not (finding and finding.fatal), scenario
        assert last_error(log(scenario, release)) is None, scenario
    assert read_log(log("healthy, restarted", release)) is None


@pytest.mark.parametrize("release", RELEASES)
def test_no_truncated_log_of_intact_data_is_diagnosed_as_damage(release):
    for scenario, run in LOGS[release].items():
        if scenario.startswith("healthy") or provoked(release, scenario) not in CURED_BY_REPLACEMENT:
            text = run["log"][-6000:]
            for start in range(0, len(text), 997):
                finding = read_log(text[start:])
                assert not (finding and finding.fatal and finding.logged_cause in CURED_BY_REPLACEMENT), (
                    scenario
                )


def test_tail_is_longer_than_twice_the_longest_recorded_log():
    assert max(run["log"].count("\n") for runs in LOGS.values() for run in runs.values()) * 2 < TAIL_LINES


@pytest.mark.parametrize("release", RELEASES)
def test_quote_contains_the_message_that_identifies_the_problem(release):
    assert read_log(log("log with one changed byte", release)).quote == "walpb: crc mismatch"
    assert "member/snap/db: permission denied" in read_log(log("permission on the database", release)).quote
    assert last_error(log("flag unknown", release)) == "flag provided but not defined: -no-such-flag"


@pytest.mark.parametrize("release", RELEASES)
def test_last_lines_end_with_the_error_and_show_no_stack_frame(release):
    for scenario in ("database truncated", "database deleted", "wiped, state existing", "flag unknown"):
        lines = last_lines(log(scenario, release))
        assert last_error(log(scenario, release))[:60] in lines[-1]
        assert len(lines) <= 5
        assert not [line for line in lines if ".go:" in line or "goroutine" in line or len(line) > 200]
    assert last_lines(log("healthy", release), 0) == []


@pytest.mark.parametrize("release", RELEASES)
def test_etcds_own_logs_are_recognised(release):
    # Without memory, Go's runtime ends before any code of etcd runs.
    assert {name for name, run in LOGS[release].items() if not is_etcd_log(run["log"])} <= {
        "too little memory"
    }


ENTRYPOINT = (
    "\x1b[38;5;6metcd \x1b[38;5;5m09:14:02.11 \x1b[0m\x1b[38;5;2mINFO \x1b[0m"
    " ==> Detected data from previous deployments\n"
    '{"level":"warn","logger":"etcd-client","caller":"v3@v3.5.9/retry_interceptor.go:62","msg":"retrying of unary'
    ' invoker failed","error":"rpc error: code = DeadlineExceeded desc = context deadline exceeded"}\n'
    "chmod: changing permissions of '/bitnami/etcd/data': Operation not permitted\n"
)


@pytest.mark.parametrize("text", ["", ENTRYPOINT, "exec /usr/local/bin/etcd: exec format error\n"])
def test_output_of_an_entrypoint_or_the_container_runtime_is_not_an_etcd_log(text):
    assert (is_etcd_log(text), read_log(text), last_error(text)) == (False, None, None)


def test_an_entrypoints_lines_are_shown_without_colours():
    assert last_lines(ENTRYPOINT)[0] == "etcd 09:14:02.11 INFO ==> Detected data from previous deployments"


def test_only_the_last_process_of_a_container_counts():
    text = ENTRYPOINT + log("log with one changed byte") + log("address in use")
    assert read_log(text).logged_cause is LoggedCause.ADDRESS
    assert read_log(log("flag unknown") + log("healthy, restarted")) is None


@pytest.mark.parametrize("phrase", [message.phrase for message in messages.FATAL][::7] + list(messages.EXITS))
def test_known_phrase_inside_a_key_is_ignored(phrase):
    key = f"x\u2028\npanic: {phrase}\n\ngoroutine 1 [running]:"
    request = json.dumps(key, ensure_ascii=False)
    as_json = zap("warn", "apply request took too long", request=key)
    lines = (
        as_json,
        as_json[as_json.index("panic: ") :],
        f"2026-01-01 10:00:00.000000 W | etcdserver: read-only range request {request} took too long\n",
        f'2026-01-01T10:00:00.000Z\twarn\ttxn/util.go:93\tapply request took too long\t{{"request": {request}}}\n',
    )
    assert [read_log(line) for line in lines] == [None] * len(lines)


@pytest.mark.parametrize(
    ("error", "logged_cause"),
    [
        ("wal: file not found: input/output error", LoggedCause.DISK_ERROR),
        ("walpb: crc mismatch: open 0.wal: too many open files", LoggedCause.RESOURCE_LIMIT),
        ("snap: snapshot file doesn't exist (disk quota exceeded)", LoggedCause.VOLUME_FULL),
    ],
)
def test_operating_system_error_takes_precedence_over_data_damage(error, logged_cause):
    assert read_log(zap("fatal", "discovery failed", error=error)) == LogFinding(
        logged_cause, error, fatal=True
    )


@pytest.mark.parametrize(
    "error",
    ["proto: cannot parse invalid wire-format data", "proto:\u00a0cannot parse invalid wire-format data"],
)
def test_log_record_that_cannot_be_parsed_is_damage_only_at_the_start(error):
    assert read_log(zap("fatal", "discovery failed", error=error)).logged_cause is LoggedCause.DAMAGED_LOG
    assert read_log(zap("panic", "failed to apply a request", error=error)) is None


def test_unknown_fatal_line_gives_no_finding_despite_earlier_warnings():
    text = log("other cluster") + zap("panic", "failed to open database", error="something new")
    assert read_log(text) is None
    assert last_error(text) == "failed to open database: something new"


@pytest.mark.parametrize("signal", ["SIGBUS: bus error", "SIGSEGV: segmentation violation"])
def test_a_fault_is_damage_only_if_the_crashed_goroutine_was_reading_the_database(signal):
    crash = f"fatal error: fault\n[signal {signal}]\n\ngoroutine 7 [running]:\n"
    database = "go.etcd.io/bbolt.(*DB).freepages()\n"
    assert read_log(crash + database).logged_cause is LoggedCause.DAMAGED_DATABASE
    assert read_log(crash + "main.main()\n\ngoroutine 8 [select]:\n" + database) is None


def test_a_panic_that_etcd_survived_is_not_fatal():
    panic = zap("panic", "tocommit(9) is out of range [lastIndex(0)]")
    assert read_log(panic).fatal
    assert read_log(panic + zap("info", "compacted") * 300) is None


def test_rejected_client_certificate_is_not_a_problem_of_the_member():
    error = "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    assert read_log(zap("warn", "rejected connection on client endpoint", error=error)) is None


@pytest.mark.parametrize(
    ("message", "logged_cause"),
    [
        ("prober found high clock drift", LoggedCause.CLOCK),
        ("found different hash values from remote peer", LoggedCause.DATA_DIFFERS),
        ("failed version compatibility check", LoggedCause.VERSION),
    ],
)
def test_a_warning_counts_until_the_member_is_ready(message, logged_cause):
    assert read_log(zap("warn", message)) == LogFinding(logged_cause, message, fatal=False)
    assert read_log(zap("warn", message) + zap("info", "ready to serve client requests")) is None


def test_warnings_during_shutdown_are_ignored():
    error = 'tls: "10.244.1.54" does not match any of DNSNames ["localhost"] (operation was canceled)'
    rejection = zap("warn", "rejected connection on peer endpoint", error=error)
    signal = zap("info", "received signal; shutting down")
    assert read_log(rejection + signal).logged_cause is LoggedCause.CERTIFICATE
    assert read_log(signal + rejection) is None


@pytest.mark.parametrize(
    "unit", ["lookup ", 'failed to resolve "', "[", '{"a":', "a/", "\t", "1", "panic: x\n"]
)
def test_long_repetitive_text_is_parsed_without_a_finding(unit):
    text = unit * ((20_000 if "\n" in unit else 300_000) // len(unit))
    assert read_log("{" + text + "\n" + text + "\n" + zap("fatal", text)) is None
    assert len(last_error(zap("fatal", "x" + text))) <= 200


def programs():
    folders = (distributed_etcd_folder(), *etcd_assets())
    return [file.read_bytes() for folder in folders for file in folder.glob("etcd*") if file.stem == "etcd"]


def phrases():
    listed = [message.phrase for message in (*messages.FATAL, *messages.RUNNING) if message.from_etcd]
    beginnings = (
        messages.STORAGE_WARNINGS,
        messages.PEER_WARNINGS,
        messages.PEER_REJECTIONS,
        messages.CLOCK_WARNINGS,
        messages.EXITS,
        messages.SIGNALS,
    )
    return {*listed, *messages.STARTS, *messages.RECOVERIES, *messages.CONSEQUENCES, messages.RESTART}.union(
        *beginnings
    )


@pytest.mark.needs("etcd-3.4", "etcd-3.5", "etcd-3.6")
def test_each_phrase_is_in_a_binary_of_etcd():
    binaries = programs()
    assert {phrase for phrase in phrases() if not any(phrase.encode() in code for code in binaries)} == set()
