"""Finds why a started etcd process does not answer, from its log and its container's exit status. Does no I/O."""

import re
from dataclasses import replace
from datetime import datetime

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_log import LogFinding, is_etcd_log, last_error, last_lines, read_log
from replace_etcd.diagnosis.etcd_messages import OF_PEERS, Trouble
from replace_etcd.diagnosis.pod import Finding, describe_exit, last_termination, seconds_running
from replace_etcd.diagnosis.quoting import quoted
from replace_etcd.kubernetes.shapes.known_shapes import (
    BEFORE_HIDDEN_START,
    UNKNOWN_MEMBER_ID,
    WITHOUT_MEMBER_ID,
)
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.observation.value import Logs, MemberEvidence

TROUBLES = {
    Trouble.DAMAGED_LOG: (Cause.DAMAGED_DATA, "its write-ahead log is damaged"),
    Trouble.DAMAGED_DATABASE: (Cause.DAMAGED_DATA, "its database is damaged"),
    Trouble.DAMAGED_SNAPSHOT: (Cause.DAMAGED_DATA, "its snapshot is damaged or missing"),
    Trouble.DATA_LOST: (Cause.LOST_DATA, "its data is gone"),
    Trouble.OTHER_CLUSTER: (Cause.OTHER_CLUSTER, "its data belongs to another cluster"),
    Trouble.REMOVED: (Cause.REMOVED, "its member was removed"),
    Trouble.DATA_DIFFERS: (Cause.DIFFERENT_DATA, "its data differs from that of its peers"),
    Trouble.CONFIGURATION: (Cause.CONFIGURATION, "etcd rejects its configuration"),
    Trouble.CERTIFICATE: (Cause.CERTIFICATE, "a certificate is not usable"),
    Trouble.PERMISSION: (Cause.VOLUME, "etcd lacks the permission to access its files"),
    Trouble.READ_ONLY_VOLUME: (Cause.VOLUME, "its volume is read-only"),
    Trouble.VOLUME_FULL: (Cause.VOLUME_FULL, "its volume is full"),
    Trouble.DISK_ERROR: (Cause.VOLUME, "its disk has I/O errors"),
    Trouble.DATA_LOCKED: (Cause.VOLUME, "another process has locked its files"),
    Trouble.ADDRESS: (Cause.CONFIGURATION, "etcd cannot listen on its address"),
    Trouble.NAME_RESOLUTION: (Cause.NETWORK, "a host name cannot be resolved"),
    Trouble.PEERS_UNREACHABLE: (Cause.NETWORK, "its peers cannot be reached"),
    Trouble.VERSION: (Cause.CONFIGURATION, "its etcd version is incompatible with the cluster or the data"),
    Trouble.OUT_OF_MEMORY: (Cause.OUT_OF_MEMORY, "it runs out of memory"),
    Trouble.CLOCK: (Cause.NETWORK, "its clock differs from that of its peers"),
    Trouble.RESOURCE_LIMIT: (Cause.CONFIGURATION, "it exceeds a limit of the operating system"),
}
OF_START_SCRIPTS = {
    WITHOUT_MEMBER_ID: (Cause.UNKNOWN_ERROR, "its start script has lost the member's ID"),
    UNKNOWN_MEMBER_ID: (Cause.REMOVED, "its start script has the ID of a member that was removed"),
}
"""A script keeps that ID in the data directory, so a new member cures these errors."""
STARTUP_SECONDS = 30.0
"""For this long after its start, a container that does not answer may still be opening its data."""
CRASH_LOOP_SECONDS = 600.0
"""The kubelet resets the crash back-off of a container that has run for this long."""
LOOPING_RESTARTS = 2
SERVING = "ready to serve client requests"
NOT_STARTED = ("StartError", "ContainerCannotRun")
SIGNALS = (137, 143)
"""The exit codes after SIGKILL and SIGTERM."""
_FAILED_PROBE = re.compile(r"failed (liveness|startup) probe")
_CERTIFICATE_ERROR = re.compile(r"x509:|remote error: tls:")


def why_silent(member: MemberEvidence, now: datetime, *, ignores_peers: bool = False) -> Finding:
    """Return why a member does not answer although its container is running or has run.

    With `ignores_peers`, warnings about peers that cannot be reached are no evidence, because those peers are down.
    """
    if not member.is_running and _previous_log_is_more_informative(member.logs):
        member = replace(member, logs=replace(member.logs, current=member.logs.previous))
    logged = read_log(member.logs.current)
    if logged and logged.fatal:
        return _finding_from_log("crashes", logged)
    logged = read_log(member.logs.recent) if member.is_running else logged
    if logged and ignores_peers and logged.trouble in OF_PEERS:
        logged = None
    return _diagnose_running(member, logged, now) if member.is_running else _diagnose_exited(member, logged)


def why_without_leader(member: MemberEvidence) -> Finding:
    """Return why a member that answers does not follow the majority's leader."""
    symptom = "runs, but is cut off from the other members"
    logged = read_log(member.logs.recent)
    finding = _finding_from_log(symptom, logged) if logged else None
    # A logged cluster ID mismatch may be about another process.
    if finding and finding.cause.cure is Cure.REPAIR:
        return finding
    return Finding(Cause.NETWORK, f"{symptom}: it does not follow their leader")


def failed_probe(member: MemberEvidence) -> str:
    """Return "livenessProbe" or "startupProbe" if the kubelet restarts etcd because that probe fails; otherwise ""."""
    kills = [event["message"] for event in member.events if event.get("reason") == "Killing"]
    of_etcd = [message for message in kills if member.container in message.split()]
    found = [match[1] for message in of_etcd if (match := _FAILED_PROBE.search(message))]
    return f"{found[-1]}Probe" if found else ""


def _previous_log_is_more_informative(logs: Logs) -> bool:
    """Whether the previous run's log is more informative, because the newest run was killed or has only just begun."""
    if SERVING in logs.current or last_error(logs.current):
        return False
    return bool(last_error(logs.previous)) or not (logs.current or is_etcd_log(logs.previous))


def _finding_from_log(symptom: str, logged: LogFinding) -> Finding:
    cause, text = TROUBLES[logged.trouble]
    return replace(Finding.quoting(cause, f"{symptom}: {text}", quoted(logged.quote)), trouble=logged.trouble)


def _diagnose_running(member: MemberEvidence, logged: LogFinding | None, now: datetime) -> Finding:
    symptom, logs = "runs, but does not answer", member.logs
    said = member.answer.words if member.answer else ""
    if _CERTIFICATE_ERROR.search(said):
        return Finding.quoting(Cause.CERTIFICATE, f"{symptom}: a certificate is not usable", quoted(said))
    if logged:
        return _finding_from_log(symptom, logged)
    if crash := _repeated_crash(member, now):
        return crash
    return Finding(Cause.HANGS, symptom) if logs.unread else _hangs_or_starts(member, now)


def _repeated_crash(member: MemberEvidence, now: datetime) -> Finding | None:
    """Return why the previous run ended, if the container of a crash loop has only just been started again."""
    is_looping = member.container_status.get("restartCount", 0) >= LOOPING_RESTARTS
    if not is_looping or seconds_running(member, now) >= STARTUP_SECONDS:
        return None
    ended, logged = last_termination(member.container_status), read_log(member.logs.previous)
    if logged and logged.fatal and TROUBLES[logged.trouble][0].cure is Cure.REPAIR:
        return _finding_from_log("crashes", logged)  # damaged data has to show in the present run
    return (
        _diagnose_kill(member, ended) if ended.get("reason") == "OOMKilled" or failed_probe(member) else None
    )


def _hangs_or_starts(member: MemberEvidence, now: datetime) -> Finding:
    logs, ended, age = member.logs, last_termination(member.container_status), seconds_running(member, now)
    if (lines := last_lines(logs.current)) and not is_etcd_log(logs.current):
        if lines[-1].endswith(BEFORE_HIDDEN_START) and age >= STARTUP_SECONDS:
            return Finding(Cause.UNKNOWN_ERROR, "hangs in a script that hides etcd's log", tuple(lines))
        text = f"runs, but its start script has not started etcd ({quoted(lines[-1])})"
        return Finding(Cause.STARTING, text, tuple(lines))
    if SERVING not in logs.current and age < CRASH_LOOP_SECONDS and _was_killed_before_serving(member, ended):
        return _diagnose_kill(member, ended)
    if SERVING not in logs.current and age < STARTUP_SECONDS:
        return Finding(Cause.STARTING, "has just started, and does not answer yet")
    return Finding(Cause.HANGS, "hangs: its process runs, but does not answer")


def _was_killed_before_serving(member: MemberEvidence, ended: Object) -> bool:
    """Whether the previous run was killed before it served clients, for lack of memory or after a failed probe."""
    was_killed = ended.get("reason") == "OOMKilled" or bool(failed_probe(member))
    return was_killed and SERVING not in member.logs.previous


def _diagnose_exited(member: MemberEvidence, logged: LogFinding | None) -> Finding:
    ended = last_termination(member.container_status)
    if ended.get("reason") in NOT_STARTED:
        said = quoted(ended.get("message") or describe_exit(ended))
        return Finding.quoting(Cause.CONTAINER, "does not start: its command cannot be run", said)
    if ended.get("reason") == "OOMKilled":
        return _diagnose_kill(member, ended)
    error = last_error(member.logs.current)
    if failed_probe(member) and not error:
        # A probe that needs the quorum fails if the member cannot reach its peers. The log then has the real cause.
        return (
            _finding_from_log("is restarted by a probe", logged) if logged else _diagnose_kill(member, ended)
        )
    return _diagnose_crash(member, ended, error)


def _diagnose_crash(member: MemberEvidence, ended: Object, error: str | None) -> Finding:
    log = member.logs.current
    lines = tuple(last_lines(log))
    if member.logs.unread:
        how = f" ({describe_exit(ended)})" if ended else ""
        return Finding(Cause.UNEXPLAINED, f"crashes{how}, and its log could not be read")
    if not error and (ended.get("exitCode") in SIGNALS or ended.get("reason") == "Unknown"):
        # An exit by signal is no evidence about the data; the log of the next run will be.
        return Finding(Cause.STARTING, f"was killed ({describe_exit(ended)}), and waits for its restart")
    for words, (cause, text) in OF_START_SCRIPTS.items():
        if lines and words in lines[-1]:
            return Finding.quoting(cause, f"exits before etcd starts: {text}", quoted(lines[-1]), log=lines)
    if not is_etcd_log(log):
        said = f": {quoted(lines[-1])}" if lines else ", without a log"
        return Finding(Cause.CONTAINER, f"exits before etcd starts ({describe_exit(ended)}{said})", lines)
    said = quoted(error) if error else describe_exit(ended)
    return Finding.quoting(Cause.UNKNOWN_ERROR, "crashes with an unrecognized error", said, log=lines)


def _diagnose_kill(member: MemberEvidence, ended: Object) -> Finding:
    if ended.get("reason") == "OOMKilled":
        text = f"is killed because it runs out of memory ({quoted('OOMKilled')})"
        return Finding(Cause.OUT_OF_MEMORY, text)
    failures = [event["message"] for event in member.events if event.get("reason") == "Unhealthy"]
    probe = failed_probe(member)
    said = [message for message in failures if message.lower().startswith(probe.removesuffix("Probe"))]
    return Finding(Cause.PROBE, f"is restarted by its {probe}" + (f" ({quoted(said[-1])})" if said else ""))
