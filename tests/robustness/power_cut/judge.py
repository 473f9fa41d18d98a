"""Judges a recovery by the acknowledged writes and by the files that were spared. It uses no code of the product."""

import json
import re
import shutil
import subprocess

from tests.robustness.power_cut.recording import used_part

MARKER = re.compile(rb"<(?:main|own) \d+>")


def writes_in(files, history):
    """Return the numbers of the history's writes whose markers are in these files."""
    found = {marker for file in files for marker in MARKER.findall(used_part(file))}
    return {number for number, (marker, _) in enumerate(history.writes, start=1) if marker.encode() in found}


def applied_in(volume, release):
    """Return how many writes a spared database has, as etcd's own tool says."""
    copy = shutil.copyfile(volume.database, volume.data.parent.parent / "judged.db")
    command = [release / "etcdutl", "snapshot", "status", copy, "-w", "json"]
    status = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)
    return max(0, status["revision"] - 1)


def spared_writes(volumes, history, release):
    """Return up to which write the spared databases and logs of a history reach without a gap."""
    own = [each for each in volumes if each.history is history]
    databases = [applied_in(each, release) for each in own if each.spares_database and each.database.exists()]
    logs = [writes_in(each.log, history) for each in own if each.spares_log]
    reached = max(databases, default=0)
    for log in sorted(filter(None, logs), key=min):
        if min(log) <= max(reached, 1):
            reached = max(reached, *log)
    return reached


def restored_writes(keys, history):
    """Return how many writes of the history the keys have; None if they never were its keys."""
    return next((count for count, state in enumerate(history.states()) if state == keys), None)


def _cannot_be_noticed(volumes, history, keys):
    """A database has no checksums, so only a spared file with the right value can show that a value is wrong."""
    state = min(history.states(), key=lambda each: len(each.items() ^ keys.items()))
    right = {marker for _, value in state.items() - keys.items() for marker in MARKER.findall(value.encode())}
    spared = [each.database for each in volumes if each.spares_database and each.database.exists()]
    spared += [file for each in volumes if each.spares_log for file in each.log]
    return bool(right) and not any(right & {*MARKER.findall(used_part(file))} for file in spared)


def problems_of(volumes, history, spared, keys, loss):
    """Return what is wrong with the keys that were restored from a history, and with the loss that the plan states."""
    if keys is None:
        return [f"nothing was restored, but the spared files have {spared} writes"] if spared else []
    if (restored := restored_writes(keys, history)) is None:
        is_stated = loss.damaged and not spared
        return [] if is_stated or _cannot_be_noticed(volumes, history, keys) else ["a value is wrong"]
    problems = [f"{restored} writes were restored, but the spared files have {spared}"] * (restored < spared)
    missing = set(range(restored + 1, history.acknowledged + 1))
    if loss.unread or loss.emptied or loss.set_aside:  # the number covers only what the other volumes have
        read = [each for each in volumes if each.pod not in (*loss.unread, *loss.set_aside)]
        missing &= writes_in(
            [file for each in read for file in each.data.rglob("*") if file.is_file()], history
        )
    return problems + [f"{len(missing)} writes are missing, but the plan says: {loss}"] * (
        len(missing) > loss.writes
    )
