"""Argo CD's Applications: which of them applies an object, their state, and the commands that pause them. No I/O.

The commands use kubectl, because `argocd app set` discards the policy, and needs more options for several sources. The
pause notes the policy on the Application, so that a later run can still say how to resume.
"""

import json

from pydantic import TypeAdapter, ValidationError

from replace_etcd.kubernetes.cluster import Kind
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.objects import ArgoApplication, Object, Resource
from replace_etcd.models.commands import Command, OtherProgram
from replace_etcd.models.healer import Application

ARGO_CD = "Argo CD"
APPLICATION = Kind("argoproj.io/v1alpha1", "applications", "Application", view=ArgoApplication)
RESOURCE = f"{APPLICATION.plural}.{APPLICATION.group}"
FORMER_POLICY = "replace-etcd/automated"
MANAGER = "argocd-controller"
UNKNOWN = "NAME"


def tracked_by(found: Resource) -> str:
    """Return the Application that has applied an object, as `name` or `namespace/name`; empty if none has.

    Before 3.0, Argo CD marks an object only with a label that Helm charts set too, so the field manager is checked.
    """
    marks = found.labels | found.annotations
    name = marks.get("argocd.argoproj.io/tracking-id") or marks.get("argocd.argoproj.io/instance", "")
    if not name and any(entry.manager == MANAGER for entry in found.managed_fields):
        name = marks.get("app.kubernetes.io/instance", UNKNOWN)
    return name.partition(":")[0].replace("_", "/")


def applies(application: ArgoApplication, kind: Kind[Resource], found: Resource) -> bool:
    """Whether the Application lists this object among its resources."""
    wanted = (kind.kind, found.namespace, found.name)
    return any(
        (resource.kind, resource.namespace, resource.name) == wanted for resource in application.resources
    )


def state_of(found: ArgoApplication) -> Application:
    """Read an Application's sync state. Any automated sync counts: even without `selfHeal`, a commit triggers it."""
    automated = found.automated_sync
    is_automated = automated is not None and automated.get("enabled") is not False
    return Application(
        namespace=found.namespace,
        name=found.name,
        policy=automated if is_automated else _noted_policy(found),
        is_automated=is_automated,
        is_syncing=found.is_syncing,
    )


def pause(application: Application) -> Command:
    """Return the command that turns automated sync off."""
    return _patch(application, automated=None, note=_compact(application.policy))


def resume(application: Application) -> Command:
    """Return the command that restores the policy, also after a pause with `enabled: false`."""
    return _patch(application, automated={"enabled": None, **(application.policy or {})}, note=None)


def terminate_sync(application: Application) -> Command:
    """Return the command that ends a sync, which may wait for ever for a broken etcd."""
    return OtherProgram(
        words=["argocd", "app", "terminate-op", f"{application.namespace}/{application.name}"]
    )


def refresh(application: Application) -> Command:
    """Return the command that fetches the newest commit; Argo CD would use its cached commit for minutes."""
    words = ["annotate", RESOURCE, application.name, "argocd.argoproj.io/refresh=normal", "--overwrite"]
    return kubectl(application.namespace, *words)


def wait_until_synced(application: Application) -> Command:
    """Return the command that fails while a sync would change something."""
    condition = "--for=jsonpath={.status.sync.status}=Synced"
    return kubectl(application.namespace, "wait", RESOURCE, application.name, condition, "--timeout=3m")


def _patch(application: Application, *, automated: Object | None, note: str | None) -> Command:
    change = {
        "metadata": {"annotations": {FORMER_POLICY: note}},
        "spec": {"syncPolicy": {"automated": automated}},
    }
    words = ["patch", RESOURCE, application.name, "--type=merge", "-p", _compact(change)]
    return kubectl(application.namespace, *words)


def _noted_policy(found: ArgoApplication) -> dict[str, bool] | None:
    note = found.annotations.get(FORMER_POLICY, "")
    try:
        return TypeAdapter(dict[str, bool]).validate_json(note)
    except ValidationError:
        return None


def _compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))
