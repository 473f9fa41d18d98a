"""Builds the commands that pause a Flux Kustomization or HelmRelease, and wait until the pause is in effect. No I/O.

A controller reads `spec.suspend` only when a reconcile begins, so a running upgrade goes on, and so does its rollback.
The condition `Reconciling` does not show the end: after a failure, it stays true while the object is suspended. So the
commands request another reconcile and wait for its acknowledgement: the reconciles of one object never overlap.
"""

KUSTOMIZATION = "kustomizations.kustomize.toolkit.fluxcd.io"
HELM_RELEASE = "helmreleases.helm.toolkit.fluxcd.io"
REQUEST = "reconcile.fluxcd.io/requestedAt"
ACKNOWLEDGED = "'{{.status.lastHandledReconcileAt}}'"
MANAGER = "flux-client-side-apply"
"""The field manager for the request, because a parent Kustomization removes annotations of kubectl's own manager."""


def how_to_pause(kind: str, resource: str) -> str:
    """Return one action, with the placeholders `{name}` and `{namespace}` for `str.format`."""
    which = f"-n {{namespace}} {resource}/{{name}}"
    commands = (
        f"flux suspend {kind} {{name}} -n {{namespace}}",
        "now=$(date +%s)",
        f"kubectl annotate {which} --field-manager={MANAGER} --overwrite {REQUEST}=$now",
        f"kubectl wait {which} --for=jsonpath={ACKNOWLEDGED}=$now --timeout=30m",
    )
    return (
        f"suspend and wait for a running reconcile with `{' && '.join(commands)}`,"
        " in a shell whose current context is this cluster"
    )
