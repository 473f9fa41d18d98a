"""Changes a stored audit as the owner of its database could. The statements concern the run `b`."""

from sqlalchemy import Engine, text

TAMPERED: dict[str, tuple[str, str]] = {
    "changed": (
        "UPDATE audit_events SET body = '{}' WHERE run_id = 'b' AND number = 3",
        "event 3 (0003) was changed",
    ),
    "changed outcome": (
        "UPDATE audit_events SET outcome = 'refused' WHERE run_id = 'b' AND number = 4",
        "event 4 (0004) was changed",
    ),
    "removed": (
        "DELETE FROM audit_events WHERE run_id = 'b' AND number = 2",
        "event 3 follows event 1: an event is missing",
    ),
    "cut": ("DELETE FROM audit_events WHERE run_id = 'b' AND number = 4", "run b: event 4 is missing"),
    "missing run": ("DELETE FROM audit_events WHERE run_id = 'b'", "run b is missing"),
    "missing head": ("DELETE FROM audit_heads WHERE run_id = 'b'", "does not follow the head before it"),
    "changed head": ("UPDATE audit_heads SET number = 3 WHERE run_id = 'b'", "was changed"),
    "reordered": (
        "UPDATE audit_events SET number = CASE number WHEN 2 THEN 3 ELSE 2 END"
        " WHERE run_id = 'b' AND number IN (2, 3)",
        "does not follow the event before it",
    ),
    "added": (
        "INSERT INTO audit_events SELECT 99, run_id, 5, 'x', kind, at, workflow_id, user_cluster, replica, incident,"
        " outcome, body, hash, hash FROM audit_events WHERE run_id = 'b' AND number = 4",
        "event 5 has no head",
    ),
}


def tamper(engine: Engine, statement: str) -> None:
    """Execute the statement as the database's owner could, after dropping SQLite's triggers."""
    with engine.connect().execution_options(writes=True) as connection, connection.begin():
        if engine.dialect.name == "sqlite":
            found = connection.execute(
                text("SELECT name FROM sqlite_master WHERE type = 'trigger'")
            ).scalars()
            for trigger in list(found):
                connection.execute(text(f"DROP TRIGGER {trigger}"))
        if "CASE" in statement:  # both databases check uniqueness row by row
            moved = statement.replace("THEN 3 ELSE 2", "THEN 1003 ELSE 1002")
            connection.execute(text(moved))
            connection.execute(text("UPDATE audit_events SET number = number - 1000 WHERE number > 1000"))
        else:
            connection.execute(text(statement))
