"""Chooses among recorded histories: `python -m tests.support.releases.keep_histories VERSION FOLDER`.

Each replay costs time in every test run, so a history is kept only if it adds something: a feature that this release
has no example of yet, or two successive events that no history of any release has.
"""

import io
import sys
import tarfile
from itertools import pairwise
from pathlib import Path

from tests.support.releases.kept import HISTORIES, RELEASES, attributes, features, histories_of, history

FROM_THE_LAB = "lab_"
WITH_A_LOWER_LIMIT = "replica_is_refused_if_the_state_has_no_room"


def pairs(history):
    """Every two successive events but the server's own, and the last event with the type of the workflow."""
    events, activities = [], {}
    for event in history.events:
        kind = event.WhichOneof("attributes").removesuffix("_event_attributes")
        attributes = getattr(event, f"{kind}_event_attributes")
        if kind.startswith("workflow_task_") or kind == "activity_task_started":
            continue
        if kind == "activity_task_scheduled":
            activities[event.event_id] = attributes.activity_type.name
        detail = activities.get(getattr(attributes, "scheduled_event_id", event.event_id), "")
        if kind == "workflow_execution_update_accepted":
            detail = attributes.accepted_request.input.name
        if kind == "marker_recorded":
            detail = str(attributes.details)
        if hasattr(attributes, "failure"):
            detail += attributes.failure.application_failure_info.type
        events.append(f"{kind} {detail}")
    started = history.events[0].workflow_execution_started_event_attributes
    return {*pairwise(events), (started.workflow_type.name, events[-1])}


def what_it_shows(name, content):
    """Each replacement and recovery in the lab counts, since its target has other optional fields."""
    recorded = history(name, content)
    if attributes(recorded, "workflow_execution_continued_as_new") or name.startswith(WITH_A_LOWER_LIMIT):
        return set()  # its test has lowered a limit; the history that follows a continuation does replay
    shown = features(recorded)
    if name.startswith(FROM_THE_LAB) and shown & {"activity remove_member", "activity plan_recovery"}:
        shown.add(name if "activity remove_member" in shown else recorded.run_id)
    return shown | pairs(recorded)


def main(version, folder):
    """Always take the history that adds the most, until none adds anything; real activities go before scripted ones."""
    earlier = [each for release in RELEASES if release != version for each in histories_of(release).values()]
    known = set().union(*map(pairs, earlier))
    left = {
        path: what_it_shows(path.stem, path.read_bytes()) - known for path in sorted(Path(folder).iterdir())
    }
    with tarfile.open(HISTORIES / f"{version}.tar.xz", "x:xz") as archive:
        while left := {path: new for path, new in left.items() if new}:
            best = max(left, key=lambda path: (path.name.startswith(FROM_THE_LAB), len(left[path])))
            member = tarfile.TarInfo(f"{len(archive.getmembers()):03}_{best.stem}")
            member.size = best.stat().st_size
            archive.addfile(member, io.BytesIO(best.read_bytes()))
            left = {path: new - left[best] for path, new in left.items()}


if __name__ == "__main__":
    main(*sys.argv[1:])
