"""Applies the policy in kubectl's preferences file (kuberc), which may forbid credential plugins.

A kubeconfig from somebody else may name any program, so a restriction of kubectl applies to replace-etcd too:
https://kubernetes.io/docs/reference/kubectl/kuberc/
"""

import os
import shutil
from pathlib import Path
from typing import Any

import yaml

from replace_etcd.kubernetes.client.configuration import ConfigException
from replace_etcd.runtime.text_file import read_bytes, why_unreadable

GROUP = "kubectl.config.k8s.io/"
POLICY, ALLOWLIST = "credentialPluginPolicy", "credentialPluginAllowlist"


def must_be_allowed(command: str, name: str) -> None:
    """Raise `ConfigException` unless kubectl would run this plugin. `name` describes the plugin for the message."""
    named = os.environ.get("KUBERC", "")
    if named == "off" or os.environ.get("KUBECTL_KUBERC", "").lower() == "false":
        return
    file = Path(named or os.path.expanduser("~/.kube/kuberc"))
    if not (named or os.path.exists(file)):
        return
    preference = _preference_in(file)
    policy, entries = preference.get(POLICY) or "AllowAll", preference.get(ALLOWLIST)
    if policy not in ("AllowAll", "DenyAll", "Allowlist"):
        raise ConfigException(f"{file}: {POLICY} is {policy}: set it to AllowAll, DenyAll or Allowlist")
    if (policy == "Allowlist") != (entries is not None) or not isinstance(entries or [], list):
        raise ConfigException(f"{file}: give a list as {ALLOWLIST} if {POLICY} is Allowlist, and only then")
    if policy != "AllowAll" and not any(_names(entry, command) for entry in entries or []):
        raise ConfigException(
            f"{name} is forbidden by the {POLICY} {policy} in {file}: allow it there, or use a user with a token"
        )


def _preference_in(file: Path) -> dict[str, Any]:
    """Return the file's `Preference`. An unreadable file is an error, because it might forbid the plugin."""
    try:
        documents = [each for each in yaml.safe_load_all(read_bytes(file)) if isinstance(each, dict)]
    except (OSError, yaml.YAMLError) as error:
        said = " ".join(why_unreadable(error).split())
        raise ConfigException(f"{file} cannot be read ({said}): correct it, or set KUBERC=off") from error
    kubectl_documents = (each for each in documents if str(each.get("apiVersion")).startswith(GROUP))
    return next((each for each in kubectl_documents if each.get("kind") == "Preference"), {})


def _names(entry: object, command: str) -> bool:
    """Whether the entry names the command, also through PATH. Its field is `name` in 1.35, and `command` later."""
    allowed = str(entry.get("command") or entry.get("name") or "") if isinstance(entry, dict) else ""
    found = shutil.which(command)
    return allowed == command or (found is not None and found == shutil.which(allowed))
