"""Makes messages of Kubernetes and etcd safe to quote in a diagnosis, which is stored in histories and in the audit."""

import re

from replace_etcd.runtime.passwords import passwords_in, without_passwords

LONGEST_QUOTE = 400
_NO_SECRET = re.compile(r"(?i)initial.cluster.token")


def quoted(text: str) -> str:
    """Return a message of Kubernetes or etcd in backticks: on one line, truncated, and without passwords."""
    line = without_passwords(" ".join(text.replace("`", "'").split()))
    printable = "".join(character for character in line[:LONGEST_QUOTE] if character.isprintable())
    return f"`{printable}{'...' if len(line) > LONGEST_QUOTE else ''}`"


def has_password(value: object) -> bool:
    """Whether a JSON value has a password, in a text or in a variable. A reference such as `$PASSWORD` is none."""
    if isinstance(value, dict):
        variable = f"{value.get('name')}={value['value']}" if "value" in value else ""
        return any(map(has_password, [variable, *value.values()]))
    if isinstance(value, list):
        return any(map(has_password, value)) or has_password(" ".join(map(str, value)))
    found = passwords_in(_NO_SECRET.sub("", value)) if isinstance(value, str) else []
    return any(not each.startswith("$") for each in found)
