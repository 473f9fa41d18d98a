"""The channel through which an answer has reached a run. No I/O.

The ID of the update names the channel. Any client of Temporal can choose such an ID, so the ID proves nothing. An
answer that claims the web page or the API is recorded as a plain update, unless the API has left a receipt in the audit
database (`replace_etcd/audit/receipts.py`).
"""

import re
import secrets
from enum import StrEnum

from replace_etcd.models.audit import CHANNEL, STATED_NAME, VERIFIED, AuditEvent

AS_SIGNAL = "signal"
"""Used in place of an update ID for an answer that was sent as a signal."""


class Channel(StrEnum):
    """How an answer was sent."""

    WEB_PAGE = "web_page"
    HTTP_API = "http_api"
    COMMAND_LINE = "command_line"
    UPDATE = "temporal_update"
    SIGNAL = "temporal_signal"

    @property
    def authenticates(self) -> bool:
        """Whether the sender of an answer has to present a token."""
        return self in (Channel.WEB_PAGE, Channel.HTTP_API)

    def new_update_id(self) -> str:
        """Return a new update ID that names this channel, such as `http_api.` and 32 hexadecimal digits."""
        return f"{self.value}.{secrets.token_hex(16)}"


_IN_WORDS: dict[str, str] = {
    Channel.WEB_PAGE: "on the web page",
    Channel.HTTP_API: "through the HTTP API",
    Channel.COMMAND_LINE: "with the command line",
    Channel.UPDATE: "in a Temporal update",
    Channel.SIGNAL: "in a Temporal signal",
}
_OUR_ID = re.compile(r"(?:question/[\w.]{1,40}/)?(web_page|http_api|command_line)\.[0-9a-f]{32}", re.ASCII)


def claimed_channel(sent_as: str) -> Channel:
    """Return the channel that the ID of an update names."""
    if match := _OUR_ID.fullmatch(sent_as):
        return Channel(match[1])
    return Channel.SIGNAL if sent_as == AS_SIGNAL else Channel.UPDATE


def provenance_of(answer: AuditEvent) -> str:
    """Say how an answer has arrived, and whether its name is verified; empty if the event does not say."""
    if not (channel := answer.data.get(CHANNEL)):
        return ""
    trust = "name verified by a token" if answer.data.get(VERIFIED) else "name only stated"
    return f"{_IN_WORDS.get(channel, f'through {channel}')}, {trust}{on_behalf(answer.data.get(STATED_NAME))}"


def on_behalf(stated_name: str | None) -> str:
    """Return the words that follow the verified name of a bot which has named a person; empty without such a name."""
    return f"; on behalf of {stated_name}, name only stated" if stated_name else ""
