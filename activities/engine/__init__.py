"""The activities that every kind of run needs (workflows/engine/).

record          claim, close and delete the record of a replacement or a recovery
runs            examine a reset, and cancel a run
audit_log       append events to the audit, and verify an approval
notifications   send notices to people
janitor         find interrupted runs, and take their records over
"""

from activities.engine.audit_log import AuditActivities
from activities.engine.janitor import JanitorActivities
from activities.engine.notifications import NotificationActivities
from activities.engine.record import RecordActivities, RecoveryRecordActivities
from activities.engine.runs import RunActivities

ACTIVITIES = (
    RecordActivities,
    RecoveryRecordActivities,
    RunActivities,
    AuditActivities,
    NotificationActivities,
    JanitorActivities,
)
