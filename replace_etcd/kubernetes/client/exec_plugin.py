"""Runs a credential plugin, which a kubeconfig names in the `exec` section of a user.

The official client ignores most of the format, and logs errors instead of raising them:
https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins
"""

import asyncio
import base64
import codecs
import json
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from typing import Any, cast

from replace_etcd.kubernetes.client.configuration import ConfigException
from replace_etcd.kubernetes.client.credentials import Credential, bearer
from replace_etcd.kubernetes.client.kubeconfig import KubeconfigEntry
from replace_etcd.kubernetes.client.kuberc import must_be_allowed
from replace_etcd.runtime.waiting import waiting_for, waiting_for_a_person

STDIN, STDERR = 0, 2
UNATTENDED_SECONDS = 60.0
"""The time limit without a terminal, where a plugin that hangs would otherwise block every later renewal."""
QUOTED_CHARACTERS = 500
CLUSTER_CONFIG = "client.authentication.k8s.io/exec"


async def credential_from_plugin(user: KubeconfigEntry, cluster: KubeconfigEntry) -> Credential:
    """Run the credential plugin of a kubeconfig user, and return the credential that it prints."""
    plugin = user.values["exec"]
    command = str(plugin.get("command") or "")
    if os.path.dirname(command):  # otherwise it is looked for on PATH
        command = str(user.file.parent / command)
    name = f"the credential plugin {command} of user {user.name}"
    must_be_allowed(command, name)
    is_interactive = plugin.get("interactiveMode") != "Never" and os.isatty(STDIN)
    if plugin.get("interactiveMode") == "Always" and not is_interactive:
        raise ConfigException(f"{name} needs a terminal: run the command in one, or use a user with a token")
    variables = {str(one["name"]): str(one.get("value") or "") for one in plugin.get("env") or []}
    exec_info = json.dumps(_exec_info(plugin, cluster, is_interactive=is_interactive))
    environment = {**os.environ, **variables, "KUBERNETES_EXEC_INFO": exec_info}
    try:
        words = [command, *map(str, plugin.get("args") or [])]
        output = await run_plugin(words, environment, is_interactive=is_interactive)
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


async def run_plugin(
    command: list[str], environment: Mapping[str, str] | None = None, *, is_interactive: bool = False
) -> bytes:
    """Run a command and return its stdout; raise `PluginFailed` with the end of its stderr if it fails."""
    process = await asyncio.create_subprocess_exec(
        *command, env=environment, stdin=None if is_interactive else DEVNULL, stdout=PIPE, stderr=PIPE
    )
    stdout, stderr = (cast(asyncio.StreamReader, pipe) for pipe in (process.stdout, process.stderr))
    is_attended = os.isatty(STDIN) or os.isatty(STDERR)
    try:
        with waiting_for(f"the credential plugin {command[0]}"):
            async with asyncio.timeout(None if is_attended else UNATTENDED_SECONDS):
                output, said, code = await asyncio.gather(stdout.read(), _pass_on(stderr), process.wait())
    except TimeoutError as error:
        raise PluginFailed(f"no answer within {UNATTENDED_SECONDS:.0f} s") from error
    finally:
        if process.returncode is None:
            process.kill()
            with suppress(TimeoutError):  # a child of the plugin may keep the pipes open
                await asyncio.wait_for(process.wait(), 1)
    if code:
        raise PluginFailed(f"exit code {code}: {said}")
    return output


async def _pass_on(errors: asyncio.StreamReader) -> str:
    """Show a plugin's stderr at once, because a prompt or a device code appears there. Return the end of it."""
    decoder, said = codecs.getincrementaldecoder("utf-8")("replace"), ""
    with ExitStack() as stack:
        while chunk := await errors.read(4096):
            if not said:
                stack.enter_context(waiting_for_a_person())
            text = decoder.decode(chunk)
            sys.stderr.write(text)
            sys.stderr.flush()
            said = (said + text)[-QUOTED_CHARACTERS:]
    return said.strip()


def _exec_info(
    plugin: Mapping[str, Any], cluster: KubeconfigEntry, *, is_interactive: bool
) -> dict[str, Any]:
    """Return the plugin's input: whether it may read the terminal, and the cluster's details if it asks for them."""
    spec: dict[str, Any] = {"interactive": is_interactive}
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
