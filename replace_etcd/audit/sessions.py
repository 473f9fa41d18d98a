"""Lists the sessions of the browsers that are signed in, so that a sign-out counts in every API process.

A session is a row of the idempotency keys' table, which only the API may write.
"""

from datetime import datetime

from sqlalchemy import delete, insert

from replace_etcd.audit.idempotency import IdempotencyKeys
from replace_etcd.audit.schema import keys

PREFIX = "session/"


class ListedSessions(IdempotencyKeys):
    """The sessions that have not ended, each by a hash of its cookie."""

    def add_session(self, digest: str, token_name: str, began: datetime, *, expired_before: datetime) -> None:
        """List a session, and delete the expired sessions."""
        row = {"key": PREFIX + digest, "token_name": token_name, "claimed_at": began.isoformat()}
        is_expired = keys.c.key.startswith(PREFIX) & (keys.c.claimed_at < expired_before.isoformat())
        with self._write() as connection:
            connection.execute(delete(keys).where(is_expired))
            connection.execute(insert(keys).values(**row, request_digest="", workflow_id=""))

    def has_session(self, digest: str) -> bool:
        """Whether the session is listed."""
        return self.recall(PREFIX + digest) is not None

    def delete_session(self, digest: str) -> None:
        """End a session."""
        with self._write() as connection:
            connection.execute(delete(keys).where(keys.c.key == PREFIX + digest))
