"""Reads kubeconfig files as kubectl does: merged, with paths relative to the file that names them.

The loader of the official client keeps the last current context instead of the first, fails for a context without a
user, and logs the errors of a credential plugin instead of raising them. kubectl's rules:
https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/
"""

import base64
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import Any

import yaml

from replace_etcd.kubernetes.client.configuration import ConfigException as ConfigException  # noqa: PLC0414
from replace_etcd.kubernetes.client.configuration import Overrides
from replace_etcd.models.invalid import did_you_mean
from replace_etcd.runtime.files import KUBECONFIG_LIMIT, read_bytes, read_text, why_unreadable

CHOOSE = "set --context or REPLACE_ETCD_CONTEXT to one of these"
SECTIONS = {"clusters": "cluster", "users": "user", "contexts": "context"}
DISPLACED = {"token": "tokenFile", "server": "tls-server-name"}
"""As in kubectl, overriding the field on the left also discards the field on the right."""


@dataclass(frozen=True)
class KubeconfigEntry:
    """A cluster, user or context of a kubeconfig, and the file that defines it."""

    name: str
    values: Mapping[str, Any]
    file: Path

    def text(self, key: str) -> str:
        """Return a value as a string; empty if it is not set."""
        return str(self.values.get(key) or "")

    def overridden(self, overrides: Overrides, *keys: str) -> KubeconfigEntry:
        """Return the entry with the values that kubectl's flags give for these keys."""
        given = {key: overrides[key] for key in keys if key in overrides}
        displaced = {DISPLACED[key]: None for key in given if key in DISPLACED}
        return replace(self, values={**self.values, **displaced, **given})

    def path(self, key: str) -> Path | None:
        """Return a value as a path, resolved relative to the kubeconfig file and not to the working directory."""
        named = self.text(key)
        return self.file.parent / named if named else None

    def pem(self, key: str) -> str:
        """Return a certificate or key: inline (`KEY-data`), or from the file that `KEY` names."""
        path = self.path(key)
        try:
            if encoded := self.text(f"{key}-data"):
                # Go's decoder skips line breaks, and no other white space.
                return base64.b64decode(re.sub("[\r\n]", "", encoded), validate=True).decode()
            return read_text(path) if path else ""
        except OSError as error:
            raise ConfigException(
                f"{self.file}: the {key} of {self.name} cannot be read ({path}: {why_unreadable(error)})"
            ) from error
        except ValueError as error:
            raise ConfigException(
                f"{self.file}: the {key} of {self.name} cannot be read ({error})"
            ) from error


@dataclass
class Kubeconfig:
    """Merged kubeconfig files. The first file that defines a cluster, user, context or the current context wins."""

    files: list[Path] = field(default_factory=list)
    current: str = ""
    clusters: dict[str, KubeconfigEntry] = field(default_factory=dict)
    users: dict[str, KubeconfigEntry] = field(default_factory=dict)
    contexts: dict[str, KubeconfigEntry] = field(default_factory=dict)
    overrides: Overrides = field(default_factory=dict, repr=False)

    def add(self, file: Path) -> None:
        """Merge a file; entries that earlier files define are kept."""
        content = _parse(file, _read(file))
        self.files.append(file)
        self.current = self.current or str(content.get("current-context") or "")
        for section, key in SECTIONS.items():
            entries: dict[str, KubeconfigEntry] = getattr(self, section)
            for one in content.get(section) or []:
                entry = KubeconfigEntry(str(one["name"]), one.get(key) or {}, file)
                entries.setdefault(entry.name, entry)

    def context(self, wanted: str | None) -> KubeconfigEntry:
        """Return the named context, or the current context if no name is given."""
        name = wanted or self.current
        files, known = ", ".join(map(str, self.files)), ", ".join(self.contexts)
        if not known:
            raise ConfigException(
                f"{files} has no contexts: name another file with --kubeconfig or KUBECONFIG"
            )
        if not name:
            raise ConfigException(f"{files} has no current context: {CHOOSE}: {known}")
        if name not in self.contexts:
            raise ConfigException(
                f"{files} has no context {name}: {CHOOSE}: {known}{did_you_mean(name, self.contexts)}"
            )
        for key, entries in (("cluster", self.clusters), ("user", self.users)):
            if (named := self.overrides.get(key)) and named not in entries:
                raise ConfigException(f"--{key}: {files} has no {key} {named}{did_you_mean(named, entries)}")
        return self.contexts[name].overridden(self.overrides, "cluster", "user")

    def user_of(self, context: KubeconfigEntry) -> KubeconfigEntry:
        """Return the user of a context; a user that no file defines has no credentials."""
        user = self.users.get(name := context.text("user")) or KubeconfigEntry(name, {}, context.file)
        return user.overridden(self.overrides, "token", "as", "as-uid", "as-groups")

    def cluster_of(self, context: KubeconfigEntry) -> KubeconfigEntry:
        """Return the cluster of a context."""
        name = context.text("cluster")
        if name not in self.clusters:
            raise ConfigException(
                f"context {context.name} in {context.file} names the cluster {name!r}, which no file of KUBECONFIG has"
            )
        return self.clusters[name].overridden(self.overrides, "server")


def default_kubeconfig() -> str | None:
    """Return the file that kubectl reads if `KUBECONFIG` is not set; None if that file does not exist."""
    file = os.path.expanduser("~/.kube/config")
    return file if os.path.exists(file) else None


def read_kubeconfig(paths: str, overrides: Overrides | None = None) -> Kubeconfig:
    """Read the files that `KUBECONFIG` lists; missing files are skipped as long as at least one exists."""
    merged = Kubeconfig(overrides=overrides or {})
    for name in dict.fromkeys(filter(None, paths.split(os.pathsep))):
        file = Path(name).expanduser().absolute()
        if file.exists():
            merged.add(file)
    if not merged.files:
        raise ConfigException(f"KUBECONFIG names no file that exists: {paths}")
    return merged


def _read(file: Path) -> bytes:
    try:
        return read_bytes(file, KUBECONFIG_LIMIT)
    except OSError as error:
        raise ConfigException(f"the kubeconfig {file} cannot be read: {error.strerror}") from error


@lru_cache(maxsize=16)  # the worker rereads the kubeconfig at each renewal of its credentials
def _parse(file: Path, document: bytes) -> Mapping[str, Any]:
    try:
        content = yaml.safe_load(document) or {}
    except yaml.reader.ReaderError as error:
        raise ConfigException(
            f"{file} is not text in UTF-8 ({error.reason}); save the file as UTF-8"
        ) from None
    except yaml.YAMLError as error:
        # The error's text quotes the line, which may hold a token.
        mark = getattr(error, "problem_mark", None)
        raise ConfigException(
            f"{file} is not valid YAML" + (f" in line {mark.line + 1}" if mark else "")
        ) from None
    if not isinstance(content, dict) or not all(
        _is_list(content.get(name), key) for name, key in SECTIONS.items()
    ):
        raise ConfigException(
            f"{file} is not a kubeconfig: clusters, users and contexts are lists with names"
        )
    found: Mapping[str, Any] = content
    return found


def _is_list(entries: Any, key: str) -> bool:
    """Whether `entries` is a list in which each entry has a name, and a mapping or nothing under `key`."""
    return isinstance(entries or [], list) and all(
        isinstance(one, dict) and "name" in one and isinstance(one.get(key) or {}, dict)
        for one in entries or []
    )
