"""Runs a credential plugin, which a kubeconfig names in the `exec` section of a user.

The official client ignores most of the format, and logs errors instead of raising them:
https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins
"""

import asyncio
import base64
import json
import os
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from replace_etcd.kubernetes.client.configuration import ConfigException
from replace_etcd.kubernetes.client.credentials import Credential, bearer
from replace_etcd.kubernetes.client.kubeconfig import KubeconfigEntry
from replace_etcd.kubernetes.client.kuberc import must_be_allowed

PLUGIN_SECONDS = 60.0
CLUSTER_CONFIG = "client.authentication.k8s.io/exec"


async def credential_from_plugin(user: KubeconfigEntry, cluster: KubeconfigEntry) -> Credential:
    """Run the credential plugin of a kubeconfig user, and return the credential that it prints."""
    plugin = user.values["exec"]
    command = str(plugin.get("command") or "")
    if os.path.dirname(command):  # otherwise it is looked for on PATH
        command = str(user.file.parent / command)
    name = f"the credential plugin {command} of user {user.name}"
    must_be_allowed(command, name)
    if plugin.get("interactiveMode") == "Always":
        raise ConfigException(
            f"{name} needs a terminal, and replace-etcd gives it none: use a user with a token"
        )
    variables = {str(one["name"]): str(one.get("value") or "") for one in plugin.get("env") or []}
    exec_info = json.dumps(_exec_info(plugin, cluster))
    environment = {**os.environ, **variables, "KUBERNETES_EXEC_INFO": exec_info}
    try:
        output = await run_plugin([command, *map(str, plugin.get("args") or [])], environment)
    except FileNotFoundError as error:
        hint = " ".join(str(plugin.get("installHint") or "").split())
        raise ConfigException(
            f"{name} is not installed where replace-etcd runs: install it there, or use a user with a token. {hint}"
        ) from error
    except (OSError, PluginFailed) as error:
        raise ConfigException(f"{name} failed: {error}") from error
    return _parse_credential(output, name, str(plugin.get("apiVersion")))


class PluginFailed(Exception):
    """A credential plugin failed or timed out; the message quotes its error output."""


async def run_plugin(command: list[str], environment: Mapping[str, str] | None = None) -> bytes:
    """Run a command and return its stdout; raise `PluginFailed` with the end of its stderr if it fails."""
    process = await asyncio.create_subprocess_exec(
        *command, env=environment, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
    )
    try:
        async with asyncio.timeout(PLUGIN_SECONDS):
            output, errors = await process.communicate()
    except TimeoutError as error:
        raise PluginFailed(f"no answer within {PLUGIN_SECONDS:.0f} s") from error
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        error_output = errors.decode(errors="replace").strip()[-500:]
        raise PluginFailed(f"exit code {process.returncode}: {error_output}")
    return output


def _exec_info(plugin: Mapping[str, Any], cluster: KubeconfigEntry) -> dict[str, Any]:
    """Return the plugin's input: the session is not interactive, and the cluster's details if it asks for them."""
    spec: dict[str, Any] = {"interactive": False}
    if plugin.get("provideClusterInfo"):
        keys = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url")
        known = {key: cluster.values.get(key) for key in keys}
        authority = cluster.pem("certificate-authority").encode()
        known["certificate-authority-data"] = base64.b64encode(authority).decode()
        extensions = {one["name"]: one.get("extension") for one in cluster.values.get("extensions") or []}
        known["config"] = extensions.get(CLUSTER_CONFIG)
        spec["cluster"] = {key: value for key, value in known.items() if value}
    return {"apiVersion": plugin.get("apiVersion"), "kind": "ExecCredential", "spec": spec}


def _parse_credential(output: bytes, name: str, version: str) -> Credential:
    try:
        answer = json.loads(output)
        status = answer["status"]
        expires = status.get("expirationTimestamp")
        token = status.get("token")
        certificate = (
            f"{status.get('clientCertificateData') or ''}\n{status.get('clientKeyData') or ''}".strip()
        )
        end = datetime.fromisoformat(expires).astimezone(UTC) if expires else None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ConfigException(f"{name} did not print an ExecCredential with a status") from error
    if answer.get("apiVersion") != version:
        raise ConfigException(
            f"{name} answers in {answer.get('apiVersion')}: set this apiVersion in the kubeconfig, instead of {version}"
        )
    if not token and not certificate:
        raise ConfigException(f"{name} printed neither a token nor a client certificate")
    return Credential(bearer(token) if token else (), certificate, end, source=f"with {name}")
