"""Makes messages of Kubernetes and etcd safe to quote in a diagnosis, which is stored in histories and in the audit."""

import re

LONGEST_QUOTE = 400
_PASSWORD = re.compile(
    r"(?i)((?:passw(?:or)?d|passphrase|secret|token|(?:api|access|private)[_-]?key)\w{0,40}="
    r"|password\w{0,40}\"?: ?(?=\")"
    r"|--password |--user[= ]['\"]?[^\s:]+:|ETCDCTL_USER=[^\s:]+:|\b(?:Bearer|Authorization: Basic) )"
    r"(\"[^\"]*\"|'[^']*'|\S+)"
)
_NO_SECRET = re.compile(r"(?i)initial.cluster.token")
_PASSWORD_IN_URL = re.compile(r"(://[^\s/:@]*:)([^\s/]+)(?=@)")


def quoted(text: str) -> str:
    """Return a message of Kubernetes or etcd in backticks: on one line, truncated, and without passwords."""
    line = without_passwords(" ".join(text.replace("`", "'").split()))
    printable = "".join(character for character in line[:LONGEST_QUOTE] if character.isprintable())
    return f"`{printable}{'...' if len(line) > LONGEST_QUOTE else ''}`"


def without_passwords(line: str) -> str:
    """Hide the passwords and tokens that a start script prints when it traces its commands."""
    return _PASSWORD_IN_URL.sub(r"\1***", _PASSWORD.sub(r"\1***", line))


def passwords_in(line: str) -> list[str]:
    """Return what `without_passwords` hides."""
    patterns = (_PASSWORD, _PASSWORD_IN_URL)
    return [found[2].strip("\"'") for pattern in patterns for found in pattern.finditer(line)]


def has_password(value: object) -> bool:
    """Whether a JSON value has a password: in a text, or as the value of a variable. A reference is none."""
    if isinstance(value, dict):
        variable = f"{value.get('name')}={value['value']}" if "value" in value else ""
        return any(map(has_password, [variable, *value.values()]))
    if isinstance(value, list):
        return any(map(has_password, value)) or has_password(" ".join(map(str, value)))
    found = passwords_in(_NO_SECRET.sub("", value)) if isinstance(value, str) else []
    return any(not each.startswith("$") for each in found)
