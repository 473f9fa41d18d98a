"""Times as Kubernetes writes them: whole seconds in UTC; leases and events also with microseconds."""

from datetime import UTC, datetime, timedelta


def now() -> datetime:
    """Return the current time."""
    return datetime.now(UTC)


def timestamp(moment: datetime | None = None, *, later: float = 0) -> str:
    """Format a time, optionally some seconds later, as a Kubernetes timestamp."""
    return ((moment or now()) + timedelta(seconds=later)).strftime("%Y-%m-%dT%H:%M:%SZ")


def parse(text: str) -> datetime:
    """Parse a timestamp, with or without fractional seconds."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def seconds_since(text: str) -> float:
    """Return the seconds that have passed since a timestamp."""
    return (now() - parse(text)).total_seconds()


def age(text: str | None) -> str:
    """Format an age as kubectl does: 5s, 3m10s, 2h, 4d."""
    if not text:
        return "<unknown>"
    seconds = int(seconds_since(text))
    if seconds < 120:
        return f"{max(seconds, 0)}s"
    minutes, rest = divmod(seconds, 60)
    if minutes < 10:
        return f"{minutes}m{rest}s" if rest else f"{minutes}m"
    if minutes < 180:
        return f"{minutes}m"
    hours = minutes // 60
    return f"{hours}h" if hours < 48 else f"{hours // 24}d"
