"""Why an etcd process that has started does not answer, by its log and by how its container has ended; pure."""

import re
from dataclasses import replace
from datetime import datetime

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_log import LogFinding, is_etcd_log, last_error, last_lines, read_log
from replace_etcd.diagnosis.etcd_messages import Trouble
from replace_etcd.diagnosis.evidence import Logs, MemberEvidence
from replace_etcd.diagnosis.pod import Finding, ending_of, seconds_running
from replace_etcd.diagnosis.quoting import quoted
from replace_etcd.models.etcd_diagnosis import Cause, Cure

TROUBLES = {
    Trouble.DAMAGED_LOG: (Cause.DAMAGED_DATA, "its log is damaged"),
    Trouble.DAMAGED_DATABASE: (Cause.DAMAGED_DATA, "its database is damaged"),
    Trouble.DAMAGED_SNAPSHOT: (Cause.DAMAGED_DATA, "its snapshot is damaged or missing"),
    Trouble.DATA_LOST: (Cause.LOST_DATA, "its data is gone"),
    Trouble.OTHER_CLUSTER: (Cause.OTHER_CLUSTER, "its data is of another cluster"),
    Trouble.REMOVED: (Cause.REMOVED, "its member was removed"),
    Trouble.DATA_DIFFERS: (Cause.DIFFERENT_DATA, "its data differs from that of its peers"),
    Trouble.CONFIGURATION: (Cause.CONFIGURATION, "etcd rejects its configuration"),
    Trouble.CERTIFICATE: (Cause.CERTIFICATE, "a certificate is not usable"),
    Trouble.PERMISSION: (Cause.VOLUME, "etcd may not use its files"),
    Trouble.READ_ONLY_VOLUME: (Cause.VOLUME, "its volume is read-only"),
    Trouble.VOLUME_FULL: (Cause.VOLUME_FULL, "its volume is full"),
    Trouble.DISK_ERROR: (Cause.VOLUME, "its disk fails"),
    Trouble.DATA_LOCKED: (Cause.VOLUME, "another process has locked its files"),
    Trouble.ADDRESS: (Cause.CONFIGURATION, "etcd cannot listen on its address"),
    Trouble.NAME_RESOLUTION: (Cause.NETWORK, "a name cannot be resolved"),
    Trouble.PEERS_UNREACHABLE: (Cause.NETWORK, "its peers cannot be reached"),
    Trouble.VERSION: (Cause.CONFIGURATION, "its version of etcd does not fit the cluster or the data"),
    Trouble.OUT_OF_MEMORY: (Cause.OUT_OF_MEMORY, "it runs out of memory"),
    Trouble.CLOCK: (Cause.NETWORK, "its clock differs from that of its peers"),
    Trouble.RESOURCE_LIMIT: (Cause.CONFIGURATION, "it exceeds a limit of the operating system"),
}
YOUNG_SECONDS = 30.0
"""For so long after its start, a silent container may still be opening its data."""
LOOP_SECONDS = 600.0
"""The kubelet forgets earlier crashes of a container that has run for so long."""
SERVING = "ready to serve client requests"
NOT_STARTED = ("StartError", "ContainerCannotRun")
SIGNALS = (137, 143)
"""The exit codes after SIGKILL and SIGTERM."""
_FAILED_PROBE = re.compile(r"failed (liveness|startup) probe")
_CERTIFICATE_ERROR = re.compile(r"x509:|remote error: tls:")


def why_silent(member: MemberEvidence, now: datetime) -> Finding:
    """Return why a member whose container runs, or has ended, does not answer."""
    if not member.is_running and _previous_says_more(member.logs):
        member = replace(member, logs=replace(member.logs, current=member.logs.previous))
    logged = read_log(member.logs.current)
    if logged and logged.fatal:
        return _of_log("crashes", logged)
    return _running(member, now) if member.is_running else _ended(member, logged)


def why_without_leader(member: MemberEvidence) -> Finding:
    """Return why a member that answers follows no leader, or another one than the majority does."""
    symptom = "runs, but is cut off from the other members"
    logged = read_log(member.logs.recent)
    finding = _of_log(symptom, logged) if logged else None
    if finding and finding.cause.cure is Cure.REPAIR:  # a mismatch of cluster ids may be a stranger's
        return finding
    return Finding(Cause.NETWORK, f"{symptom}: it does not follow their leader")


def failed_probe(member: MemberEvidence) -> str:
    """Return the field of the probe for which the kubelet restarts the etcd container; empty if there is none."""
    kills = [event["message"] for event in member.events if event.get("reason") == "Killing"]
    found = [
        match[1]
        for message in kills
        if member.container in message.split() and (match := _FAILED_PROBE.search(message))
    ]
    return f"{found[-1]}Probe" if found else ""


def _previous_says_more(logs: Logs) -> bool:
    """Whether the newest run has not got as far as the one before, because it was killed or has only just begun."""
    if SERVING in logs.current or last_error(logs.current):
        return False
    return bool(last_error(logs.previous)) or not (logs.current or is_etcd_log(logs.previous))


def _of_log(symptom: str, logged: LogFinding) -> Finding:
    cause, text = TROUBLES[logged.trouble]
    return Finding(cause, f"{symptom}: {text} ({quoted(logged.quote)})")


def _running(member: MemberEvidence, now: datetime) -> Finding:
    symptom, logs = "runs, but does not answer", member.logs
    said = member.answer.words if member.answer else ""
    if _CERTIFICATE_ERROR.search(said):
        return Finding(Cause.CERTIFICATE, f"{symptom}: a certificate is not usable ({quoted(said)})")
    if logged := read_log(logs.recent):
        return _of_log(symptom, logged)
    return Finding(Cause.HANGS, symptom) if logs.unread else _hangs_or_starts(member, now)


def _hangs_or_starts(member: MemberEvidence, now: datetime) -> Finding:
    logs = member.logs
    if (lines := last_lines(logs.current)) and not is_etcd_log(logs.current):
        text = f"runs, but its start script has not started etcd ({quoted(lines[-1])})"
        return Finding(Cause.STARTING, text, tuple(lines))
    ended, age = _last_ending(member), seconds_running(member, now)
    if SERVING not in logs.current and age < LOOP_SECONDS and _is_stopped_again_and_again(member, ended):
        return _stopped_from_outside(member, ended)
    if SERVING not in logs.current and age < YOUNG_SECONDS:
        return Finding(Cause.STARTING, "has just started, and does not answer yet")
    return Finding(Cause.HANGS, "hangs: its process runs, but does not answer")


def _is_stopped_again_and_again(member: MemberEvidence, ended: Object) -> bool:
    """Whether the run before this one was killed before it served, by the kernel or for a probe."""
    was_killed = ended.get("reason") == "OOMKilled" or bool(failed_probe(member))
    return was_killed and SERVING not in member.logs.previous


def _ended(member: MemberEvidence, logged: LogFinding | None) -> Finding:
    ended = _last_ending(member)
    if ended.get("reason") in NOT_STARTED:
        said = quoted(ended.get("message") or ending_of(ended))
        return Finding(Cause.CONTAINER, f"does not start: its command cannot be run ({said})")
    if ended.get("reason") == "OOMKilled":
        return _stopped_from_outside(member, ended)
    error = last_error(member.logs.current)
    if failed_probe(member) and not error:
        # A probe that needs the quorum fails for a member that lacks its peers, and then that is the cause.
        return _of_log("is restarted by a probe", logged) if logged else _stopped_from_outside(member, ended)
    return _ended_by_itself(member, ended, error)


def _ended_by_itself(member: MemberEvidence, ended: Object, error: str | None) -> Finding:
    log = member.logs.current
    lines = tuple(last_lines(log))
    if member.logs.unread:
        how = f" ({ending_of(ended)})" if ended else ""
        return Finding(Cause.UNEXPLAINED, f"crashes{how}, and its log could not be read")
    if not error and (ended.get("exitCode") in SIGNALS or ended.get("reason") == "Unknown"):
        # A signal says nothing about the data, but the next run will.
        return Finding(Cause.STARTING, f"was killed ({ending_of(ended)}), and waits for its restart")
    if not is_etcd_log(log):
        said = f": {quoted(lines[-1])}" if lines else ", without a log"
        return Finding(Cause.CONTAINER, f"ends before etcd starts ({ending_of(ended)}{said})", lines)
    said = quoted(error) if error else ending_of(ended)
    return Finding(Cause.UNKNOWN_ERROR, f"crashes with an error that is not known ({said})", lines)


def _stopped_from_outside(member: MemberEvidence, ended: Object) -> Finding:
    if ended.get("reason") == "OOMKilled":
        return Finding(
            Cause.OUT_OF_MEMORY, f"is killed because it runs out of memory ({quoted('OOMKilled')})"
        )
    failures = [event["message"] for event in member.events if event.get("reason") == "Unhealthy"]
    probe = failed_probe(member)
    said = [message for message in failures if message.lower().startswith(probe.removesuffix("Probe"))]
    return Finding(Cause.PROBE, f"is restarted by its {probe}" + (f" ({quoted(said[-1])})" if said else ""))


def _last_ending(member: MemberEvidence) -> Object:
    status = member.container_status
    ended: Object = (status.get("state") or {}).get("terminated") or {}
    return ended or (status.get("lastState") or {}).get("terminated") or {}
