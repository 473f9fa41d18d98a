"""Makes messages of Kubernetes and etcd safe to quote in a diagnosis, which is stored in histories and in the audit."""

import re

LONGEST_QUOTE = 400
_PASSWORD = re.compile(
    r"(?i)(password\w*=|--password |--user[= ][^\s:]+:|ETCDCTL_USER=[^\s:]+:)(\"[^\"]*\"|'[^']*'|\S+)"
)


def quoted(text: str) -> str:
    """Return a message of Kubernetes or etcd in backticks: on one line, truncated, and without passwords."""
    line = without_passwords(" ".join(text.replace("`", "'").split()))
    printable = "".join(character for character in line[:LONGEST_QUOTE] if character.isprintable())
    return f"`{printable}{'...' if len(line) > LONGEST_QUOTE else ''}`"


def without_passwords(line: str) -> str:
    """Hide the passwords that a start script prints when it traces its commands."""
    return _PASSWORD.sub(r"\1***", line)
