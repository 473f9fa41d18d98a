"""Finds and hides passwords and tokens in text that we did not write, before that text is shown or stored."""

import re

_PASSWORD = re.compile(
    r"(?i)((?:passw(?:or)?d|passphrase|secret|token|(?:api|access|private)[_-]?key)\w{0,40}="
    r"|password\w{0,40}\"?: ?(?=\")"
    r"|--password |--user[= ]['\"]?[^\s:]+:|ETCDCTL_USER=[^\s:]+:|\b(?:Bearer|Authorization: Basic) "
    r"|\b(?=eyJ[\w-]{8,200}\.eyJ))"  # a JSON Web Token, such as that of a ServiceAccount
    r"(\"[^\"]*\"|'[^']*'|\S+)"
)
_PASSWORD_IN_URL = re.compile(r"(://[^\s/:@]*:)([^\s/]+)(?=@)")
SECRET_NAME = re.compile(r"(?i)pass|pw|secret|(?<!cluster.)token|credential|key(?!.file)")
"""Is found in the name of a variable or an annotation whose value may be a secret."""


def without_passwords(line: str) -> str:
    """Hide the passwords and tokens that have one of the usual forms."""
    return _PASSWORD_IN_URL.sub(r"\1***", _PASSWORD.sub(r"\1***", line))


def passwords_in(line: str) -> list[str]:
    """Return what `without_passwords` hides."""
    patterns = (_PASSWORD, _PASSWORD_IN_URL)
    return [found[2].strip("\"'") for pattern in patterns for found in pattern.finditer(line)]
