"""Says how to pause a Kustomization or a HelmRelease of Flux, and how to wait until the pause is in effect. No I/O.

A controller reads `spec.suspend` only when a reconcile begins, so a running upgrade goes on, and so does its rollback.
The condition `Reconciling` does not show the end: after a failure, it stays true while the object is suspended. But
the reconciles of one object never overlap, and a suspended reconcile still acknowledges a request for a reconcile.
"""

KUSTOMIZATION = "kustomizations.kustomize.toolkit.fluxcd.io"
HELM_RELEASE = "helmreleases.helm.toolkit.fluxcd.io"
REQUEST = "reconcile.fluxcd.io/requestedAt"
ACKNOWLEDGED = "'{{.status.lastHandledReconcileAt}}'"
MANAGER = "flux-client-side-apply"
"""A parent Kustomization would remove an annotation of kubectl's own field manager."""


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
