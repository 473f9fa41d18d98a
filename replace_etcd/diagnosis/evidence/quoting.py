"""Makes messages of Kubernetes and etcd safe to quote in a diagnosis, which is stored in histories and in the audit."""

import re

from replace_etcd.runtime.passwords import passwords_in, without_passwords

LONGEST_QUOTE = 400
_COLOUR = re.compile(r"\x1b\[[0-9;]{0,20}[A-Za-z]")
_JSON_WITH_ERROR = re.compile(r'\{"level":[^\n]*?"error": ?"((?:[^"\\\n]|\\.)*)[^\n]*')
"""A line of etcdctl's logger. The kubelet may have cut off its end."""
_WRAPPING_OF_GRPC = re.compile(r'^rpc error: .*\bdesc = "?|"$')
_NO_SECRET = re.compile(r"(?i)initial.cluster.token")


def quoted(text: str) -> str:
    """Return a message of Kubernetes or etcd in backticks: on one line, shortened, and without passwords."""
    errors = _JSON_WITH_ERROR.sub(lambda found: _WRAPPING_OF_GRPC.sub("", found[1].replace('\\"', '"')), text)
    line = shortened(errors.replace("`", "'"), LONGEST_QUOTE)
    return f"`{line}`"


def shortened(text: str, width: int) -> str:
    """Return one printable line without passwords. A Go error has its cause at the end, so the middle is left out."""
    printable = "".join(each if each.isprintable() else " " for each in _COLOUR.sub("", text))
    line = without_passwords(" ".join(printable.split()))
    head = width * 2 // 5
    return line if len(line) <= width else f"{line[:head]} ... {line[head + 5 - width :]}"


def has_password(value: object) -> bool:
    """Whether a JSON value has a password, in a text or in a variable. A reference such as `$PASSWORD` is none."""
    if isinstance(value, dict):
        variable = f"{value.get('name')}={value['value']}" if "value" in value else ""
        return any(map(has_password, [variable, *value.values()]))
    if isinstance(value, list):
        return any(map(has_password, value)) or has_password(" ".join(map(str, value)))
    found = passwords_in(_NO_SECRET.sub("", value)) if isinstance(value, str) else []
    return any(not each.startswith("$") for each in found)
