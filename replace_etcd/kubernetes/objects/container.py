"""A container as its pod or its pod template specifies it, and as the kubelet reports it."""

from collections.abc import Iterable
from typing import Self

from replace_etcd.kubernetes.objects.view import (
    Object,
    View,
    exists,
    flag,
    many,
    mapping,
    number,
    number_or_text,
    one,
    optional,
    raw,
    text,
    texts,
    time,
)


class SourceReference(View):
    """Names a Secret or a ConfigMap."""

    name = text("name")
    is_optional = flag("optional")


class KeyReference(SourceReference):
    """Names one key of a Secret or a ConfigMap."""

    key = text("key")


class EnvVar(View):
    """An entry of `env`. `value` is None if the variable has another source, or is empty."""

    name = text("name")
    value = optional(str, "value")
    value_from = raw("valueFrom")
    field_path = text("valueFrom.fieldRef.fieldPath")
    config_map_key = one(KeyReference, "valueFrom.configMapKeyRef")
    secret_key = one(KeyReference, "valueFrom.secretKeyRef")


class EnvSource(View):
    """An entry of `envFrom`."""

    prefix = text("prefix")
    config_map = one(SourceReference, "configMapRef")
    secret = one(SourceReference, "secretRef")

    @property
    def description(self) -> str:
        """The kind and the name, for a message."""
        return f"Secret {self.secret.name}" if self.secret else f"ConfigMap {self.config_map.name}"


class VolumeMount(View):
    """An entry of `volumeMounts`. `name` is the name of the pod's volume."""

    name = text("name")
    path = text("mountPath")
    is_read_only = flag("readOnly")
    sub_path = text("subPath")
    sub_path_expression = text("subPathExpr")


class ContainerPort(View):
    """An entry of `ports`."""

    name = text("name")
    container_port = number("containerPort")
    host_port = number("hostPort")
    host_ip = text("hostIP")
    protocol = text("protocol", "TCP")


class Resources(View):
    """The quantities that a container or a whole pod requests, and may use."""

    requests = mapping("requests")
    limits = mapping("limits")

    def quantities(self, field: str) -> dict[str, str]:
        """Return the `requests` or the `limits` by the name of their field."""
        return dict(self.json.get(field) or {})


class SecurityContext(View):
    """The fields that the security contexts of a pod and a container share."""

    user = optional(int, "runAsUser")
    group = optional(int, "runAsGroup")
    is_non_root = flag("runAsNonRoot")
    se_linux_level = text("seLinuxOptions.level")


class Handler(View):
    """The action of a probe or a hook."""

    runs_command = exists("exec")
    command = texts("exec.command")
    is_http = exists("httpGet")
    http_request = raw("httpGet")
    http_path = text("httpGet.path")
    http_port = number_or_text("httpGet.port")
    tcp_request = raw("tcpSocket")
    tcp_port = number_or_text("tcpSocket.port")


class Hook(Handler):
    """A `postStart` or `preStop` hook."""

    sleeps = exists("sleep")


class Probe(Handler):
    """A probe, with Kubernetes' defaults."""

    is_grpc = exists("grpc")
    grpc_request = raw("grpc")
    grpc_port = optional(int, "grpc.port")
    initial_delay_seconds = number("initialDelaySeconds")
    period_seconds = number("periodSeconds", 10)
    timeout_seconds = number("timeoutSeconds", 1)
    failure_threshold = number("failureThreshold", 3)


class Container(View):
    """A container or an init container. `ContainerStatus` has what the kubelet reports."""

    name = text("name")
    image = text("image")
    image_pull_policy = text("imagePullPolicy")
    command = texts("command")
    args = texts("args")
    working_directory = text("workingDir")
    env = many(EnvVar, "env")
    env_from = many(EnvSource, "envFrom")
    mounts = many(VolumeMount, "volumeMounts")
    ports = many(ContainerPort, "ports")
    resources = one(Resources, "resources")
    security_context = one(SecurityContext, "securityContext")
    restart_policy = text("restartPolicy")
    startup_probe = one(Probe, "startupProbe")
    liveness_probe = one(Probe, "livenessProbe")
    readiness_probe = one(Probe, "readinessProbe")
    lifecycle = raw("lifecycle")
    post_start = one(Hook, "lifecycle.postStart")
    pre_stop = one(Hook, "lifecycle.preStop")

    @property
    def command_line(self) -> list[str]:
        """The command and its arguments, without the image's entrypoint."""
        return [*self.command, *self.args]

    @property
    def is_sidecar(self) -> bool:
        """Whether this init container runs as long as the pod does."""
        return self.restart_policy == "Always"

    @property
    def env_values(self) -> dict[str, str | None]:
        """The `value` of each variable in `env`, by name. Of a repeated variable, the last entry applies."""
        return {variable.name: variable.value for variable in self.env}

    def words(self, field: str) -> list[str]:
        """Return the `command` or the `args` by the name of their field."""
        return list(self.json.get(field) or ())

    def probe(self, field: str) -> Probe:
        """Return a probe by the name of its field, such as `livenessProbe`; empty if the container has none."""
        return Probe(self.json.get(field) or {})

    def with_env(self, variables: Iterable[EnvVar]) -> Self:
        """Return a copy whose `env` has exactly these variables."""
        return self.with_fields({"env": [variable.json for variable in variables]})

    def with_mount(self, added: Object) -> Self:
        """Return a copy with one more mount."""
        return self.with_fields({"volumeMounts": [*(mount.json for mount in self.mounts), added]})


class Waiting(View):
    """Why a container does not run yet."""

    reason = text("reason")
    message = text("message")


class Termination(View):
    """How a run of a container has ended."""

    reason = text("reason")
    message = text("message")
    exit_code = optional(int, "exitCode")
    started_at = time("startedAt")
    finish_timestamp = text("finishedAt")
    finished_at = time("finishedAt")


class ContainerStatus(View):
    """A container's status. Use it instead of the pod's phase, which is `Running` in a crash loop too."""

    name = text("name")
    image = text("image")
    image_id = text("imageID")
    restarts = number("restartCount")
    is_ready = flag("ready")
    has_passed_startup = optional(bool, "started")
    user = optional(int, "user.linux.uid")
    resources = one(Resources, "resources")
    """The values that are in effect, which a resize in place may not have changed yet."""
    state = raw("state")
    is_running = exists("state.running")
    running_since = time("state.running.startedAt")
    is_waiting = exists("state.waiting")
    waiting = one(Waiting, "state.waiting")
    has_terminated = exists("state.terminated")
    terminated = one(Termination, "state.terminated")
    has_previous_state = flag("lastState")
    previous_termination = one(Termination, "lastState.terminated")

    @property
    def last_termination(self) -> Termination:
        """How the container has last ended; empty if it has never ended."""
        return self.terminated or self.previous_termination
